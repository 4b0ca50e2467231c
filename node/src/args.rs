//! What can be typed. Raw: nothing is looked up or decided here, `config` does that.

mod bench;
mod new;
mod plan;
mod sessions;
mod states;

use std::path::PathBuf;

use clap::builder::ArgPredicate;
use clap::{Args, Parser, Subcommand};
use driftless_network::size::size;
use driftless_protocol::method::MethodName;
use driftless_protocol::method::codec::Codec;

use crate::bandwidth::Rate;
use crate::device::{Device, Share};

pub use bench::{BenchArguments, BenchBlobsArguments, BenchCommand, BenchSlotArguments, ServeBlobsArguments};
pub use new::{GapsName, NewArguments, PacingName, PrivacyArguments, TableArguments};
pub use plan::PlanArguments;
pub use sessions::{
    EndArguments, InviteArguments, ResetArguments, ResumeArguments, RevokeArguments, RoleName,
    SessionArgument,
};
pub use states::{
    AuditArguments, EvalArguments, ExportArguments, HistoryArguments, ImportArguments, MembersArguments,
    NumberType, PredictArguments, SampleArguments, StateArgument, VerifyArguments,
};

/// Driftless trains one model over ordinary internet links.
///
/// Peers train locally and exchange a few bits per parameter now and then; at one height all of them
/// hold the same parameters, bit for bit.
#[derive(Debug, Parser)]
#[command(name = "driftless", version, arg_required_else_help = true, subcommand_required = true)]
#[command(after_help = "Example: driftless demo")]
pub struct Arguments {
    /// The data folder [default: the platform's, e.g. ~/.local/share/driftless; with demo one that is removed
    /// afterwards].
    #[arg(long, global = true, value_name = "DIR")]
    pub dir: Option<PathBuf>,
    /// Write one JSON object per line on standard output, and everything else on standard error.
    #[arg(long, global = true)]
    pub json: bool,
    /// Say more on standard error; twice for everything.
    #[arg(short, long, global = true, action = clap::ArgAction::Count)]
    pub verbose: u8,
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a real session of several peer processes on this machine.
    #[command(after_help = "Examples:\n  driftless demo\n  driftless demo --peers 2 --tokens 200000\n  \
                            driftless demo --json --dir D")]
    Demo(DemoArguments),
    /// Found a session: write its manifest, print the invitation, start training.
    #[command(
        after_help = "Examples:\n  driftless new shakespeare --model gpt:tiny --data shakespeare.txt\n  \
                            driftless new home --data a.txt b.txt --listen 4001 --advertise 203.0.113.7:4001\n  \
                            driftless new plays-2 --from plays"
    )]
    New(Box<NewArguments>),
    /// Join a session by its invitation and train.
    #[command(after_help = "Examples:\n  driftless join driftless1-abc... --up 5Mbit --down 20Mbit\n  \
                            driftless join invitation.txt\n  cat invitation.txt | driftless join -\n  \
                            driftless join --list boot.example.org")]
    Join(JoinArguments),
    /// Resume every session of this folder.
    #[command(after_help = "Example: driftless run --dir ~/driftless")]
    Run(RunArguments),
    /// Show the running sessions.
    #[command(after_help = "Example: driftless status --json")]
    Status(SessionArgument),
    /// Stop computing; keep following and voting.
    #[command(after_help = "Example: driftless pause")]
    Pause(SessionArgument),
    /// Compute again.
    #[command(after_help = "Examples:\n  driftless resume\n  driftless resume plays --vote")]
    Resume(ResumeArguments),
    /// Complete the slot in flight, leave the session, end.
    #[command(after_help = "Example: driftless finish 1f3a")]
    Finish(EndArguments),
    /// Leave the session now; its folder stays.
    #[command(after_help = "Example: driftless leave 1f3a")]
    Leave(EndArguments),
    /// Start the committee of an elected session anew, where too many of its voters are gone for good.
    ///
    /// Only the founder can; where it is gone for good, `new --from` founds a session that goes on from
    /// this one. Those voters and candidates that can be reached now get the seats, or those that you name. Whoever
    /// holds a later block than this peer stops it: peers that cannot be reached may, and would have to
    /// join again then. Whether it was done shows in `status` and in the running node's output.
    #[command(after_help = "Example: driftless reset plays --yes")]
    Reset(ResetArguments),
    /// Check a whole run from a folder's files: every signature, link and digest.
    ///
    /// It trusts nobody, needs no node and no network, and may run beside a node. Without --replay the
    /// chain is followed by its control pages: certificates, members, statements, snapshots, and every
    /// byte of the chain, the pages and the contributions. With --replay the states are computed again from the kept contributions, and
    /// with them the signatures under contributions, their weights and every digest. Exit code 1 if
    /// anything is wrong.
    #[command(after_help = "Examples:\n  driftless verify plays --replay\n  driftless verify D --json")]
    Verify(VerifyArguments),
    /// List what every height counted, by whom, with weights and bytes.
    #[command(
        after_help = "Examples:\n  driftless history plays --details\n  driftless history D/peer-0 --csv > run.csv"
    )]
    History(HistoryArguments),
    /// List who takes part in a session; in a federated one with steps, waits and weights of each.
    #[command(
        after_help = "Examples:\n  driftless members ward\n  driftless members D/peer-0 --json\n  driftless members ward --page ward.html"
    )]
    Members(MembersArguments),
    /// List what of this house left in a session: every update, and the privacy that it used.
    #[command(
        after_help = "Examples:\n  driftless audit ward\n  driftless audit ward --page ward-audit.html"
    )]
    Audit(AuditArguments),
    /// Print an invitation to a running session; unless it is open, only its founder's lets others train.
    #[command(after_help = "Examples:\n  driftless invite\n  driftless invite ward --once --until 7days\n  \
                      driftless invite ward --for 5b0e...")]
    Invite(InviteArguments),
    /// Take back a member's place in a session of private data, or an invitation to it.
    #[command(after_help = "Examples:\n  driftless revoke 5b0e21aa ward\n  driftless revoke driftless1-...")]
    Revoke(RevokeArguments),
    /// Measure the validation loss of a session's newest parameters.
    #[command(
        after_help = "Examples:\n  driftless eval\n  driftless eval D/peer-0 --json\n  driftless eval ward --data others.csv"
    )]
    Eval(EvalArguments),
    /// Write a table's rows with what a session's newest parameters make of them.
    #[command(after_help = "Example: driftless predict ward new.csv --out told.csv")]
    Predict(PredictArguments),
    /// Let a session's newest parameters write text.
    #[command(after_help = "Example: driftless sample --prompt \"ROMEO:\" --length 200")]
    Sample(SampleArguments),
    /// Write a session's newest parameters as other programs read them: a language model as a Hugging Face folder, one of
    /// tables as ONNX and safetensors.
    #[command(
        after_help = "Examples:\n  driftless export --out gpt-tiny\n  driftless export ward --out ward-model"
    )]
    Export(ExportArguments),
    /// Check a Hugging Face folder of a GPT-2 or a Llama and keep it, for `new --from`.
    #[command(
        after_help = "Examples:\n  driftless import ./gpt2\n  driftless import ./SmolLM2-135M --context 1024"
    )]
    Import(ImportArguments),
    /// Foretell what a session costs: bytes, time, memory and disk by method and role.
    ///
    /// Nothing runs, and nothing is read but what is typed. Of the methods that fit one is recommended; those that do
    /// not say why. Exit code 1 if none fits. docs/plan.md tells what is counted.
    #[command(
        after_help = "Examples:\n  driftless plan --model gpt:small --peers 8 --up 20Mbit --down 100Mbit \
                            --steps-per-second 4\n  driftless plan --model gpt:gpt2 --peers 32 --tokens 10G \
                            --method muloco --method sparse-loco --memory 16GB --json"
    )]
    Plan(PlanArguments),
    /// Measure this machine.
    #[command(after_help = "Examples:\n  driftless bench --model gpt:tiny --threads 2 --json\n  \
                            driftless bench --device gpu --model gpt:gpt2\n  \
                            driftless bench blobs --size 1GiB\n  driftless bench slot")]
    Bench(BenchArguments),
    /// List the graphics cards that `--device gpu:CARD` can choose.
    #[command(after_help = "Example: driftless devices --json")]
    Devices,
    /// Print this folder's key, or replace it.
    #[command(after_help = "Example: driftless identity")]
    Identity(IdentityArguments),
    /// A peer of `demo`.
    #[command(name = "__peer", hide = true)]
    Peer(PeerArguments),
    /// The serving process of `bench blobs`.
    #[command(name = "__serve-blobs", hide = true)]
    ServeBlobs(ServeBlobsArguments),
}

/// Options of `demo`.
#[derive(Debug, Clone, Args)]
pub struct DemoArguments {
    /// Peer processes; the first 16 vote [default: 4; with fedcompass and fedavg 5 silos, of which the first coordinates].
    #[arg(
        long,
        default_value = "4",
        default_value_ifs([("method", "fedcompass", "5"), ("method", "fedavg", "5")]),
        hide_default_value = true,
        value_parser = clap::value_parser!(u16).range(1..=64)
    )]
    pub peers: u16,
    /// What is trained: gpt:tiny, gpt:small, llama:tiny, mlp:64-32-10, ... [default: gpt:tiny, or with spsa, fzoo,
    /// fedcompass and fedavg mlp:64-32-10, handwritten digits].
    #[arg(long)]
    pub model: Option<String>,
    /// Tokens (or rows) to count, all peers together, where the session ends [default: 1536000, or what the
    /// model's learning rate is planned for if that is less].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=1 << 60))]
    pub tokens: Option<u64>,
    /// End after so many slots, all fragments together, instead of after --tokens.
    #[arg(long, conflicts_with = "tokens", value_parser = clap::value_parser!(u64).range(1..=1 << 32))]
    pub slots: Option<u64>,
    /// How the peers train together: tern-loco, tern-loco-thin, streaming-diloco, sparse-loco, muloco, co2 or ef21; spsa or fzoo, a byte
    /// a sample, for small models and for fine-tuning; fedcompass or fedavg: silos with rows of their own, on machines of
    /// which the slowest takes 8 times as long as the fastest [default: tern-loco; muloco with --codec, for tables and gpt:small].
    #[arg(long, value_name = "METHOD")]
    pub method: Option<MethodName>,
    /// What the peers compute on, in turn: cpu, gpu, gpu:CARD. With gpu alone every other peer does, and the processor
    /// has the rest: one model on both.
    #[arg(long, value_delimiter = ',', value_name = "DEVICE", default_value = "cpu")]
    pub device: Vec<Device>,
    /// Inner steps between two exchanges of a fragment (H); with ef21 batches of one gradient, with fedcompass the most that
    /// a house is given.
    #[arg(long, value_name = "H")]
    pub period: Option<u32>,
    /// Encoding of the exchanged updates: e3m0, f32, stat2, int2 to int8 (not with ef21); with tern-loco, sparse-loco and ef21 also
    /// ternary-336, sign, top-64/4096-stat2 and the like, rand-1/64, which leave out what is sent later.
    #[arg(long, value_name = "CODEC")]
    pub codec: Option<Codec>,
    /// Texts to train on [default: a part of Shakespeare's plays].
    #[arg(long, num_args = 1.., value_name = "FILE")]
    pub data: Vec<PathBuf>,
    /// Compute threads of each peer [default: the machine's cores / peers].
    #[arg(long, value_parser = threads)]
    pub threads: Option<usize>,
}

/// How a node reaches others and what it may use.
#[derive(Debug, Clone, Default, Args)]
pub struct NetworkArguments {
    /// Where to listen: a port, IP:PORT, or a multiaddress; the data plane of the first session takes the next UDP port,
    /// those of others any [default: any port of every interface].
    #[arg(long, value_name = "ADDRESS")]
    pub listen: Vec<String>,
    /// Addresses that others shall dial: IP:PORT or a multiaddress.
    #[arg(long, value_name = "ADDRESS")]
    pub advertise: Vec<String>,
    /// Entry points of the network: HOST:PORT or a multiaddress. Others reach this peer through them where a
    /// router keeps them out.
    #[arg(long, value_name = "ADDRESS")]
    pub bootstrap: Vec<String>,
    /// Do not ask a home router to forward this peer's ports (UPnP, PCP or NAT-PMP).
    #[arg(long)]
    pub no_upnp: bool,
    /// Cap on the updates and files that each session sends, such as 5Mbit. Messages come on top;
    /// with spsa and fzoo they are all there is. Below what the session can wait for (1Mbit, unless its founder
    /// chose another `slowest_link`) this peer only follows; the same holds for --down.
    #[arg(long, value_name = "RATE")]
    pub up: Option<Rate>,
    /// Cap on the updates and files that each session receives, such as 20Mbit.
    #[arg(long, value_name = "RATE")]
    pub down: Option<Rate>,
    /// What to compute on: auto, cpu, gpu, or gpu:CARD as `driftless devices` lists them [default: auto].
    #[arg(long, value_name = "DEVICE")]
    pub device: Option<Device>,
    /// Share of a graphics card's time, such as 50%, so that the rest is left to whoever uses its screen.
    #[arg(long, value_name = "SHARE")]
    pub gpu_share: Option<Share>,
    /// Keep activations in 16 bits on a graphics card, or no longer: less memory and traffic, slightly other losses.
    #[arg(long, value_name = "true|false", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub gpu_f16: Option<bool>,
    /// Compute threads [default: all cores but one].
    #[arg(long, value_parser = threads)]
    pub threads: Option<usize>,
    /// Keep every contribution, so that the whole run can be verified back to its genesis.
    #[arg(long)]
    pub keep_history: bool,
    /// Take a seat among the voters if this peer is elected: others have to be able to dial it (a
    /// forwarded port, or an address of its own), and it should stay up.
    #[arg(long)]
    pub stand: bool,
    /// Bytes that may be written in a day, such as 50GB. Contributions are written in any case;
    /// snapshots and checkpoints get as rare as it takes, down to a fifth of it [default: 20GB].
    #[arg(long, value_name = "BYTES", value_parser = size)]
    pub writes_per_day: Option<u64>,
    /// What a step takes at least, in microseconds: a slow machine for trials.
    #[arg(long, hide = true, default_value_t = 0)]
    pub least_step: u64,
    /// Not available yet: a monthly volume.
    #[arg(long, hide = true, value_name = "BYTES")]
    pub monthly: Option<String>,
    /// Not available yet: hours of the day.
    #[arg(long, hide = true, value_name = "FROM-TO")]
    pub hours: Option<String>,
}

/// Options of `join`.
#[derive(Debug, Clone, Args)]
pub struct JoinArguments {
    /// The invitation: its text, a file that holds it, or - for standard input.
    #[arg(
        required = false,
        required_unless_present = "list",
        default_value_if("list", ArgPredicate::IsPresent, "")
    )]
    pub invitation: String,
    /// Show the sessions that are open at an entry point of the network, each with an invitation.
    #[arg(long, value_name = "HOST", conflicts_with = "invitation")]
    pub list: Option<String>,
    /// Own copies of the session's texts [default: fetched from its peers]; where every peer trains on data of its own,
    /// those.
    #[arg(long, num_args = 1.., value_name = "FILE")]
    pub data: Vec<PathBuf>,
    /// Only follow: apply every block, contribute nothing.
    #[arg(long)]
    pub follow: bool,
    /// What leaves this house.
    #[command(flatten)]
    pub privacy: PrivacyArguments,
    /// How this node runs.
    #[command(flatten)]
    pub network: NetworkArguments,
}

/// Options of `run`.
#[derive(Debug, Clone, Args)]
pub struct RunArguments {
    /// How this node runs.
    #[command(flatten)]
    pub network: NetworkArguments,
}

/// Options of `identity`.
#[derive(Debug, Clone, Args)]
pub struct IdentityArguments {
    /// Replace the key by a new one.
    #[arg(long)]
    pub new: bool,
    /// Do not ask.
    #[arg(long, requires = "new")]
    pub yes: bool,
    /// Replace it even though sessions know the old one.
    #[arg(long, requires = "new")]
    pub force: bool,
}

/// Options of the hidden peer of `demo`.
#[derive(Debug, Clone, Args)]
pub struct PeerArguments {
    /// The session's signed manifest.
    #[arg(long)]
    pub manifest: PathBuf,
    /// The session's texts.
    #[arg(long, num_args = 1..)]
    pub data: Vec<PathBuf>,
    /// Compute threads.
    #[arg(long, default_value = "1", value_parser = threads)]
    pub threads: usize,
    /// What to compute on.
    #[arg(long, default_value_t = Device::Cpu)]
    pub device: Device,
    /// The invitation, for its token.
    #[arg(long)]
    pub invitation: PathBuf,
    /// Keep every blob.
    #[arg(long)]
    pub keep_history: bool,
    /// Stream-0 slots between two checkpoints.
    #[arg(long, default_value_t = 4)]
    pub checkpoint_every: u32,
    /// What a step takes at least, in microseconds.
    #[arg(long, default_value_t = 0)]
    pub least_step: u64,
}

fn threads(text: &str) -> Result<usize, String> {
    match text.parse::<usize>() {
        Ok(threads @ 1..=1024) => Ok(threads),
        _ => Err("a number of threads is 1 to 1024".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    #[test]
    fn the_definition_holds_and_every_command_shows_an_example() {
        let mut command = Arguments::command();
        command.clone().debug_assert();
        for subcommand in command.get_subcommands_mut().filter(|command| !command.is_hide_set()) {
            let help = subcommand.render_long_help().to_string();
            assert!(help.contains("Example"), "{} has no example", subcommand.get_name());
        }
    }
}
