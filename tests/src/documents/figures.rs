//! Compares each figure of the README with the place in the manual that it repeats.

use std::ops::Range;

use super::read;

const BENCHMARKS: &str = "research/benchmarks.md";
const NUMBER_WORDS: [&str; 8] = ["two", "three", "four", "five", "eight", "ten", "half", "third"];

/// A passage of the README, a page of the manual, and passages of that page. A `{name}` stands for the same figure in all of them.
#[rustfmt::skip]
const CLAIMS: &[(&str, &str, &[&str])] = &[
    (
        "**{peers} peers at {speed} tokens a second reach the loss of the example below {worth} times as fast as one machine",
        BENCHMARKS,
        &["| Real processes | {speed} | home | {peers} | {worth} |"],
    ),
    ("a small GPT with {peers} local processes", "reference/commands.md", &["peer processes; the first 16 vote [default: {peers};"]),
    ("The first build takes {least} to {most} CPU minutes", BENCHMARKS, &["`cargo build --release` | {least} to {most} CPU minutes"]),
    (
        "| Job | {few} peers | {some} peers | {many} peers | Basis {rule} The example above, at {slow} tokens a second | {real} | | | measured {part} model, at \
         {fast} tokens a second | {fast_few} | {fast_some} | | simulated {part} GPUs | {of_few} | {of_some} | {of_many} | simulated {part} LoRA of {large}B \
         parameters, on {tokens}M tokens, with every download | {lora} | | | a scale model with real processes, which finish {sooner} times \
         as soon; {part} fine-tuning of {small}B parameters, on as many tokens | {full} | |",
        BENCHMARKS,
        &[
            "| Real processes | {slow} | home | {few} | {real} |",
            "| Simulation | {fast} | home | {few} | {fast_few} |", "| Simulation | {fast} | home | {some} | {fast_some} |",
            "| scaled | {few} | {of_few} | ", "| scaled | {some} | {of_some} | ", "| scaled | {many} | {of_many} | ",
            "a real job of {tokens}M tokens",
            "LoRA of Llama-3.1-{large}B at", "| {sooner} | {lora} | Four peers end",
            "All of {small}B at 10,000 tokens a second | {few} | {full} |",
        ],
    ),
    (
        "GPT-2 from scratch, at {speed} tokens a second | {few} | {some} | {many} | estimated",
        "organizers/large-sessions.md",
        &["(124M), {speed}, 10B | {few} | {some} | {many} |"],
    ),
    (
        "Bytes per token of a {size}M-parameter GPT with {peers} peers and the preset `tern-loco`, counting each update once | {bytes}, or {ratio} times fewer | \
         synchronous training: {their_bytes} | | Its validation loss. The method was tuned on this task. | {loss} | synchronous training: {their_loss} |",
        BENCHMARKS,
        &[
            "trains `gpt:tiny` ({size}M parameters)",
            "tokens, with {peers} peers and H",
            "| TernLoCo, H = 5, 0.017 | {loss} | | {bytes}, or {ratio} times fewer |",
            "| synchronous Muon, 0.02 | {their_loss} | 1.63 | {their_bytes} |",
        ],
    ),
    (
        "Throughput of {peers} simulated peers that each fail every {minutes} minutes | {share}% of that without failures | uptime: {uptime}%",
        BENCHMARKS,
        &["uptime) | Per {minutes} minutes ({uptime}%) |", "| {peers} | 98.1% (17.5%) | {share}% "],
    ),
    (
        "distilgpt2 with LoRA | {lora} GB | all its parameters: {full} GB",
        BENCHMARKS,
        &["distilgpt2 takes {full} GB in full, and {lora} GB with `--lora`"],
    ),
    ("A round counts at most {peers} contributors", "organizers/large-sessions.md", &["A slot counts at most {peers} contributors"]),
    ("and beyond {peers} each adds little", BENCHMARKS, &["Beyond {peers} peers, each adds little"]),
    (
        "The largest sessions had {simulated} contributors in the simulator, and {real} as real processes",
        BENCHMARKS,
        &["| {simulated}, with voters on", "`driftless-measure crowd` runs {real} real processes"],
    ),
    ("compared on models of up to {size} million parameters", "organizers/plan.md", &["| `gpt:small` | {size}M |"]),
    ("pauses while a {share} or more of the voters", "start/how-it-works.md", &["If a {share} or more of the voters are offline"]),
    ("the only voter until {count} members", "organizers/sessions.md", &["As soon as {count} other members qualify"]),
    ("consensus among up to {voters} peers", "start/how-it-works.md", &["A session has 1 to {voters} voters"]),
];

/// A page in one line, without its code blocks and its comments.
fn prose(name: &str) -> String {
    let text: String = read(name).split("<!--").filter_map(|part| part.splitn(2, "-->").last()).collect();
    text.split("```").step_by(2).flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ")
}

/// The names of the pattern, with what stands in their place in `text`.
fn captures<'a>(pattern: &'a str, text: &'a str) -> Option<Vec<(&'a str, &'a str)>> {
    let mut parts = pattern.split(['{', '}']);
    let (mut rest, mut found) = (text.split_once(parts.next()?)?.1, Vec::new());
    while let Some(name) = parts.next() {
        let (figure, after) = rest.split_once(parts.next()?)?;
        found.push((name, figure));
        rest = after;
    }
    Some(found)
}

fn check(readme: &str) -> Result<(), String> {
    for (claim, page, passages) in CLAIMS {
        let figures = captures(claim, readme).ok_or(format!("the README lacks {claim:?}"))?;
        let text = prose(&format!("docs/{page}"));
        for passage in *passages {
            let fill = |passage: String, (name, figure): &(&str, &str)| {
                passage.replace(&format!("{{{name}}}"), figure)
            };
            let passage = figures.iter().fold(passage.to_string(), fill);
            if !text.contains(&passage) {
                return Err(format!("docs/{page} lacks {passage:?}"));
            }
        }
    }
    Ok(())
}

/// The places of the numbers in a text, except for those within names such as GPT-2.
fn figures(text: &str) -> impl Iterator<Item = Range<usize>> {
    text.match_indices([' ', '(', '[', '*']).filter_map(|(before, _)| {
        let rest = &text[before + 1..];
        let word = rest.split(|letter: char| !letter.is_alphabetic()).next()?;
        let digits =
            rest.split(|letter| !"0123456789.,".contains(letter)).next()?.trim_end_matches(['.', ',']);
        let length =
            if NUMBER_WORDS.contains(&word.to_lowercase().as_str()) { word.len() } else { digits.len() };
        (length > 0).then_some(before + 1..before + 1 + length)
    })
}

#[test]
fn the_figures_of_the_readme_are_those_of_the_manual_and_none_can_change_unnoticed() {
    let readme = prose("README.md");
    check(&readme).unwrap();
    assert!(figures(&readme).count() > 30);
    for place in figures(&readme) {
        let own = &readme[place.clone()];
        // The manual has 64 in many places.
        for other in
            [format!("{own}1"), format!("1{own}"), "64".into()].into_iter().filter(|other| other != own)
        {
            let changed = [&readme[..place.start], &other, &readme[place.end..]].concat();
            assert!(check(&changed).is_err(), "add a claim for {:.60}", &readme[place.start..]);
        }
    }
}
