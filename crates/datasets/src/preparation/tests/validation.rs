//! What is held out of a dataset.

use driftless_protocol::agreed::manifest::HeldOut;
use serde_json::json;

use super::fields::draws;
use super::{Dataset, Model, chat};
use crate::datasets::Split;

fn chats(count: usize) -> String {
    (0..count).map(|number| format!("{}\n", chat(json!([number.to_string(), "A"])))).collect()
}

impl Model {
    /// The text of each sample, whether it is held out, and the line about that.
    fn split(
        &self,
        name: &str,
        content: &str,
        size: HeldOut,
    ) -> Result<(Vec<(String, bool)>, String), String> {
        let (paths, mut samples) = ([self.write(name, content)], Vec::new());
        let summary = Dataset::new(&paths, &[], self.reads()).unwrap().holding_out(Some(size)).samples(
            &mut |sample, split| {
                samples.push((
                    sample.spans(2048).into_iter().map(|(text, _)| text).collect(),
                    split == Split::Validation,
                ));
                Ok(())
            },
        );
        Ok((samples, summary.map_err(|error| error.to_string())?.held_out(2048)))
    }
}

#[test]
fn every_stretch_of_a_file_gives_one_conversation_and_no_place_in_it_is_favoured() {
    let model = Model::chatml();
    for seed in 0..12 {
        let mut draw = draws(seed);
        let (stretch, count) = (2 + draw(12), 1 + draw(20));
        let size = [HeldOut::Share(1.0 / stretch as f32), HeldOut::Records(count as u32)][draw(2)];
        let (samples, line) = model.split("a.jsonl", &chats(stretch * count), size).unwrap();
        assert!(
            samples
                .chunks(stretch)
                .all(|all| all.iter().filter(|(_, is_held_out)| *is_held_out).count() == 1),
            "{size:?}"
        );
        assert!(line.contains(&format!("{count} of the {} samples are held out", stretch * count)), "{line}");
    }
    let (samples, _) = model.split("a.jsonl", &chats(600), HeldOut::TENTH).unwrap();
    assert!((0..10).all(|place| {
        (1..20).contains(&samples[place..].iter().step_by(10).filter(|(_, is_held_out)| *is_held_out).count())
    }));
    assert!(model.split("a.jsonl", &chats(5), HeldOut::Records(5)).unwrap_err().contains("only 5"));
}

#[test]
fn a_share_of_a_text_is_its_end_and_no_line_is_lost() {
    let text: String = (100..200).map(|number| format!("é{number}\n")).collect();
    for percent in [1, 5, 37, 99] {
        let (samples, _) =
            Model::chatml().split("a.txt", &text, HeldOut::Share(percent as f32 / 100.0)).unwrap();
        let (first, rest) = text.split_at(6 * (100 - percent));
        assert_eq!(samples, [(first.to_owned(), false), (format!("{rest}<|im_end|>"), true)]);
    }
}

#[test]
fn a_session_trains_on_all_that_is_not_held_out() {
    let model = Model::chatml();
    let (paths, other) = ([model.write("a.jsonl", chats(10))], model.write("b.jsonl", chats(3)));
    for (size, file, expected) in [
        (None, None, [9, 1]),
        (Some(HeldOut::Records(0)), None, [10, 0]),
        (Some(HeldOut::Share(0.4)), None, [6, 4]),
        (Some(HeldOut::TENTH), Some(other.as_path()), [10, 3]),
    ] {
        let dataset = Dataset::new(&paths, &[], model.reads()).unwrap().holding_out(size).validated_on(file);
        let files = dataset.prepare(&model.folder.path().join("own")).unwrap().files;
        // A row has room for one conversation.
        let corpus = model.open(&files, 32).unwrap();
        assert_eq!([corpus.samples(), corpus.validation_windows()], expected);
        let index = model.folder.path().join("index/a.shards");
        driftless_compute::shards::write(&corpus, &index, |_, _| {}).unwrap();
        assert_eq!(model.open(&[index], 32).unwrap().validation_windows(), expected[1]);
    }
}
