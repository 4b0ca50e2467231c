//! Every path that the library crates offered at d3bd721: this compiles as long as all of them are there.
#![allow(unused_imports, deprecated, reason = "naming them is the test")]

use driftless_protocol::archive::{
    AFTER_GAP as _, CONTINUES as _, HEADER as _, HeaderError as _, Kind as _, LARGEST as _, PREFIX as _,
    Prefix as _, Segment as _, SegmentError as _, encode as _, header as _, is_whole as _, parse as _,
    read_segment as _, whole_record_in as _,
};
use driftless_protocol::batch::{Audits as _, Batch as _, List as _, Step as _};
use driftless_protocol::block::{
    Admittance as _, Announcement as _, Attempt as _, Block as _, Certificate as _, CertifiedBlock as _,
    Closing as _, Counted as _, Evidence as _, Height as _, Item as _, Join as _, Leave as _, Payload as _,
    Presence as _, Proposal as _, Reset as _, Roll as _, Seating as _, Slot as _, Stand as _, Step as _,
    Vote as _, Work as _,
};
use driftless_protocol::catch_up::{
    Ask as _, AssembleJob as _, CatchUp as _, OfferError as _, certifiers as _, check_offer as _,
};
use driftless_protocol::charter::Charter as _;
use driftless_protocol::codec::{BLOCK as _, Codec as _, CodecError as _, RandK as _, TopK as _};
use driftless_protocol::committee::{Committee as _, CommitteeError as _, MAX_SEATS as _, QuorumRule as _};
use driftless_protocol::consensus::{
    Consensus as _, ConsensusOutput as _, EVIDENCE_PER_SEAT as _, FUTURE_ATTEMPTS as _, MAX_ATTEMPT as _,
    PAST_ATTEMPTS as _, ReplayError as _, Seats as _, StatementKind as _, Timeouts as _, Timer as _,
    WalRecord as _,
};
use driftless_protocol::control::Control as _;
use driftless_protocol::election::{Committees as _, Sitting as _, silent_seats as _};
use driftless_protocol::event::{
    Bar as _, Checkpoint as _, Command as _, Ending as _, Event as _, Input as _, Output as _, Record as _,
    Recovered as _, Snapshot as _, Waiting as _, patience as _,
};
use driftless_protocol::genesis::{genesis_fragment as _, genesis_outer as _};
use driftless_protocol::holdings::{Holding as _, Tell as _};
use driftless_protocol::identity::{
    Domain as _, SIGNATURES_ARE_CHEAP as _, Scope as _, Signature as _, Signed as _, Signer as _,
};
use driftless_protocol::invitation::{Invitation as _, InvitationError as _, Ticket as _};
use driftless_protocol::layout::{Fragment as _, Layout as _, LayoutError as _, Piece as _};
use driftless_protocol::manifest::text::{explain as _, span as _};
use driftless_protocol::manifest::{
    Admission as _, Data as _, DataFile as _, DeadlineBounds as _, Manifest as _, ManifestError as _,
    Optimizer as _, Origin as _, Pacing as _, Parent as _, Preset as _, RULES as _, SignedManifest as _,
    Training as _,
};
use driftless_protocol::membership::{
    Attendance as _, ControlPage as _, Draw as _, Lease as _, LeaseRules as _, MAX_CONTROL_BYTES as _,
    MAX_MEMBERS as _, MISSED_LIMIT as _, Member as _, NEWCOMER_SLOTS as _, Pool as _, Progress as _,
};
use driftless_protocol::method::aggregate::{
    Aggregate as _, Clip as _, Contribution as _, MethodError as _, Rules as _, aggregate as _,
};
use driftless_protocol::method::co2::{Co2 as _, Unstable as _};
use driftless_protocol::method::ef21::step_size::{Smoothness as _, xi as _};
use driftless_protocol::method::ef21::{Ef21 as _, encode as _, learn as _, mean as _, momentum as _};
use driftless_protocol::method::error_feedback::Residual as _;
use driftless_protocol::method::norm::{decoded_norm as _, norm as _};
use driftless_protocol::method::one_byte::byte::{decode as _, encode as _};
use driftless_protocol::method::one_byte::{
    Audit as _, Direction as _, Directions as _, Estimator as _, Log as _, LogError as _, Measurement as _,
    OneByte as _, Opening as _,
};
use driftless_protocol::method::outer_optimizer::OuterOptimizer as _;
use driftless_protocol::method::robust::{Combine as _, UnknownCombine as _};
use driftless_protocol::method::sparse_loco::SparseLoCo as _;
use driftless_protocol::method::streaming_diloco::{
    Overrun as _, StreamingDiLoCo as _, SyncSchedule as _, merge as _, rebase as _, subtract as _,
};
use driftless_protocol::method::{
    Aggregate as _, Clip as _, Co2 as _, Combine as _, Contribution as _, Ef21 as _, Method as _,
    MethodError as _, MethodName as _, MethodNumberError as _, OneByte as _, OuterOptimizer as _,
    Overrun as _, Residual as _, Rules as _, SparseLoCo as _, StreamingDiLoCo as _, SyncSchedule as _,
    UnknownCombine as _, UnknownMethod as _, Unstable as _, float_environment_is_standard as _,
};
use driftless_protocol::model::{
    CnnShape as _, GptShape as _, Init as _, LlamaShape as _, LogisticShape as _, MlpShape as _, Model as _,
    ModelError as _, Placement as _, Tensor as _,
};
use driftless_protocol::mutant::ARE_HERE as _;
use driftless_protocol::planner::{
    Advice as _, ByRole as _, Bytes as _, Circumstances as _, Disk as _, Limits as _, Line as _,
    MEASURED as _, Memory as _, Misfit as _, Nearest as _, Needs as _, ON_A_LINE as _, Pace as _, Peers as _,
    Plan as _, Role as _, measured_loss as _, memory as _, misfits as _, nearest as _, plan as _,
    recommend as _,
};
use driftless_protocol::positions::{Piece as _, Positions as _};
use driftless_protocol::rate::{Rate as _, RateError as _};
use driftless_protocol::schedule::cadence::Cadence as _;
use driftless_protocol::schedule::deadlines::DeadlineEstimator as _;
use driftless_protocol::schedule::grace::Grace as _;
use driftless_protocol::schedule::writes::Writes as _;
use driftless_protocol::session::{
    LONGEST_WAIT as _, Options as _, Session as _, Status as _, Turns as _, WRITES_PER_DAY as _,
};
use driftless_protocol::slot::{Ground as _, Slots as _, Verdict as _};
use driftless_protocol::state::{
    Array as _, PAGE_BYTES as _, PAGE_VALUES as _, Page as _, PageError as _, Shape as _, State as _,
    state_digest as _,
};
use driftless_protocol::time::{Span as _, Time as _};
use driftless_protocol::training::{Next as _, SavedTraining as _, Training as _};
use driftless_protocol::transition::{
    Aggregation as _, CandidateError as _, CandidateJob as _, Invalid as _, JOIN_AGE as _, LEAVE_AGE as _,
    Parent as _, Part as _, Plan as _, blob_root as _, check as _, continues as _, follow as _,
};
use driftless_protocol::wire::{
    BlockReply as _, HARD_LIMIT as _, Introduction as _, Message as _, SnapshotOffer as _, Statements as _,
    WireError as _, decode as _, decode_large as _, encode as _, limits as _,
};
use driftless_protocol::worker::{
    Engine as _, EngineFailure as _, Evaluation as _, Perturbation as _, Samples as _, Work as _,
    WorkDone as _, Worker as _, encoded_difference as _, merged as _, perturbed_loss as _,
};
use driftless_protocol::{Hash as _, PeerKey as _};

use driftless_compute::bench::{BenchReport as _, run as _};
use driftless_compute::huggingface::{
    HuggingFaceError as _, Imported as _, export as _, export_in_files as _, import as _, is_exported as _,
};
use driftless_compute::rng::initialise as _;
use driftless_compute::sample::{SampleError as _, Sampling as _, generate as _};
use driftless_compute::{
    AUSTRALIAN as _, AdamW as _, Adapter as _, AdapterChoice as _, Batch as _, CheckpointError as _,
    CnnShape as _, Corpus as _, CpuEngine as _, DIGITS as _, Data as _, DataError as _, Encoding as _,
    Engine as _, EngineError as _, EngineOptions as _, Evaluation as _, Example as _, GptShape as _,
    GpuEngine as _, GpuError as _, GpuOptions as _, IdxError as _, LineError as _, LlamaShape as _,
    LogisticShape as _, MAX_TOKENIZER_BYTES as _, Mismatch as _, MlpShape as _, Muon as _, Optimizer as _,
    Perturbation as _, RowShape as _, SHARDS as _, Scaling as _, Schedule as _, Sgd as _, Shape as _,
    ShapeError as _, Split as _, StepReport as _, TINY_SHAKESPEARE as _, Table as _, TableError as _,
    TableOptions as _, Tensor as _, TextShape as _, Tokenizer as _, TrainError as _, TrainReport as _,
    Trainer as _, adapters as _, evaluate as _, give_way as _, gpu_bench as _, with_labels as _,
};

use driftless::args::{
    Arguments as _, BenchArguments as _, BenchBlobsArguments as _, BenchCommand as _,
    BenchSlotArguments as _, Command as _, DemoArguments as _, EndArguments as _, EvalArguments as _,
    ExportArguments as _, HistoryArguments as _, IdentityArguments as _, ImportArguments as _,
    JoinArguments as _, NetworkArguments as _, NewArguments as _, PacingName as _, PeerArguments as _,
    PlanArguments as _, ResumeArguments as _, RunArguments as _, SampleArguments as _,
    ServeBlobsArguments as _, SessionArgument as _, StateArgument as _, VerifyArguments as _,
};
use driftless::bandwidth::{Bucket as _, Caps as _, Limiter as _, Rate as _, RateError as _};
use driftless::blobs::bench::{
    BenchError as _, Options as _, Report as _, median as _, run as _, serve as _,
};
use driftless::blobs::{
    BindError as _, BlobEvent as _, BlobStore as _, DataPlane as _, FetchError as _, Fetched as _,
    GROUP as _, Hooks as _, IdentityError as _, MAX_BLOB as _, OUTBOARD_FROM as _, OpenBlob as _,
    PushError as _, Pushed as _, Source as _, SourceError as _, StoreError as _, Traffic as _, Welcome as _,
    group_count as _, outboard_of as _,
};
use driftless::commands::{CommandError as _, run as _};
use driftless::compute_worker::ComputeWorker as _;
use driftless::config::{
    Config as _, ConfigError as _, cores as _, data_folder as _, loopback as _, resolve as _, typed as _,
};
use driftless::control::{
    Control as _, ControlConfig as _, ControlError as _, ControlEvent as _, DialFailure as _, Dropped as _,
    GossipId as _, Limits as _, PeerRates as _, Rate as _, ReplyHandle as _, RequestError as _,
    SendError as _, Traffic as _, Verdict as _, key_of as _, peer_of as _,
};
use driftless::demo::{Addresses as _, Order as _, bench_slot as _, run as _};
use driftless::device::{Compute as _, Device as _, Share as _};
use driftless::disk_use::DiskUse as _;
use driftless::driver::{DriverError as _, SessionEvent as _, SessionStatus as _};
use driftless::engine::{
    EngineSetupError as _, RAMP as _, TrainerEngine as _, check_size as _, data_for as _, shape_of as _,
    total_memory as _,
};
use driftless::local_socket::{
    AskError as _, Question as _, Request as _, Server as _, VERSION as _, Verb as _, ask as _,
};
use driftless::node::{
    EVERYWHERE as _, FoundingFiles as _, JoinProgress as _, Listen as _, Node as _, NodeError as _,
    NodeOptions as _, Reach as _, SessionControl as _, SessionEvent as _, SessionHandle as _,
    SessionOptions as _, SessionStatus as _, genesis_state as _,
};
use driftless::offline::{Offline as _, OfflineError as _, find as _, names as _, pick as _};
use driftless::output::{Output as _, Progress as _, bytes as _, duration as _};
use driftless::parameters::{from_state as _, to_fragments as _};
use driftless::report::{
    ClosedSlot as _, Line as _, ParentState as _, Report as _, ending_word as _, short as _, waiting_for as _,
};
use driftless::settings::Settings as _;
use driftless::step_size::of_data as _;
use driftless::store::{
    ChainReader as _, Folder as _, FolderLock as _, Listing as _, Options as _, ReadBlock as _,
    SessionFolder as _, SessionStore as _, StoreError as _, StoreReader as _, TornTail as _, Warning as _,
    check_reset as _, check_taking as _, newest_snapshot as _, read_committees as _, read_listing as _,
    read_snapshot as _, snapshot_heights as _, snapshot_path as _,
};
use driftless::store_thread::{StoreThread as _, Sweep as _};
use driftless::succession::{SuccessionError as _, Wishes as _, found_on as _, read_parent as _};
use driftless::terms::{
    Founding as _, Overrides as _, Terms as _, TermsError as _, complete as _, draw_seed as _,
    engine_shape as _, found as _, list_data as _, preset_for as _, tokens_of_slots as _,
};
use driftless::verify::{
    Followed as _, FoundedOn as _, Problem as _, Step as _, Verified as _, charter_of as _, follow as _,
    verify as _,
};

use driftless_sim::checkers::{
    Broken as _, Checkers as _, CountedOnce as _, Fold as _, Promise as _, Quorum as _, SignedOnce as _,
};
use driftless_sim::commands::CommandError as _;
use driftless_sim::commands::record::{Arguments as _, run as _};
use driftless_sim::commands::replay::{Arguments as _, Moment as _, run as _};
use driftless_sim::commands::run::{Arguments as _, Plot as _, run as _};
use driftless_sim::commands::search::{Arguments as _, Numbers as _, run as _};
use driftless_sim::commands::sweep::{Arguments as _, Axis as _, run as _};
use driftless_sim::commands::table::chaos::{Arguments as _, run as _};
use driftless_sim::commands::table::digits::{Arguments as _, run as _};
use driftless_sim::commands::table::ef21::{Arguments as _, run as _};
use driftless_sim::commands::table::learning::{Arguments as _, run as _};
use driftless_sim::commands::table::methods::{Arguments as _, run as _};
use driftless_sim::commands::table::one_byte::{Arguments as _, run as _};
use driftless_sim::commands::table::traffic::{Arguments as _, run as _};
use driftless_sim::commands::table::utilization::{Arguments as _, run as _};
use driftless_sim::commands::table::{Table as _, run as _};
use driftless_sim::disk::Disk as _;
use driftless_sim::engine::{
    CostEngine as _, CostModel as _, CpuEngine as _, EngineKind as _, Landscape as _, LossCurve as _,
    Nominal as _, SimEngine as _, StandIn as _, shape_of as _,
};
use driftless_sim::faults::{Fault as _, crashes as _, partitions as _};
use driftless_sim::flows::Access as _;
use driftless_sim::network::{Link as _, Network as _, Reach as _};
use driftless_sim::peer::{Peer as _, SetupError as _, Traffic as _};
use driftless_sim::random::Random as _;
use driftless_sim::record::{RecordError as _, Recorded as _, record as _};
use driftless_sim::replay::{
    Certificates as _, Difference as _, Options as _, Progress as _, ReplayError as _, Report as _,
    Verdict as _, replay as _,
};
use driftless_sim::report::{Chart as _, Run as _};
use driftless_sim::scenario::{Plan as _, Scenario as _, ScenarioError as _};
use driftless_sim::search::{
    Cut as _, Draw as _, Finding as _, Wish as _, quietly as _, search as _, shrink as _, try_out as _,
};
use driftless_sim::session_folder::{FolderError as _, SessionFolder as _};
use driftless_sim::setup::{DETECTION as _, Lie as _, PeerSetup as _, Setup as _};
use driftless_sim::table::Progress as _;
use driftless_sim::table::chaos::{
    Cell as _, FAILURES as _, Outcome as _, PEERS as _, REPAIR as _, REQUIRED as _, Terms as _,
};
use driftless_sim::table::digits::{
    ALLOWED as _, Expected as _, PEERS as _, PERIODS as _, ROWS as _, Row as _, STEPS as _, rows as _,
};
use driftless_sim::table::ef21::{ALLOWED as _, CASES as _, Case as _, Found as _, holds as _};
use driftless_sim::table::learning::{
    Kind as _, REQUIRED as _, ROWS as _, Row as _, TOKENS as _, Terms as _,
};
use driftless_sim::table::methods::{
    ALLOWED as _, Kind as _, Outer as _, PEERS as _, ROWS as _, Row as _, TOKENS as _,
};
use driftless_sim::table::one_byte::{PASSES as _, ROWS as _, Row as _};
use driftless_sim::table::runs::{Outcome as _, one_engine as _, session as _};
use driftless_sim::table::traffic::{PARAMETERS as _, ROWS as _, Row as _};
use driftless_sim::table::utilization::{
    Bits as _, Cell as _, Exchange as _, POINTS as _, ROWS as _, Row as _, Size as _, TARGETS as _,
};
use driftless_sim::world::{Decided as _, Violation as _, World as _};
use driftless_sim::{Lie as _, PeerSetup as _, Setup as _, Violation as _, World as _};

/// Released structs can be built with literals, so they cannot gain fields. A pattern without `..` names them all.
#[expect(dead_code, reason = "compiling it is the test")]
fn released_fields(
    command: driftless::args::Command,
    settings: driftless::settings::Settings,
    config: driftless::settings::Config,
) {
    use driftless::args::{Command, JoinArguments, NetworkArguments, RunArguments};
    use driftless::settings::{Config, Settings};
    let (Command::Run(RunArguments { network })
    | Command::Join(JoinArguments { invitation: _, list: _, data: _, follow: _, privacy: _, network })) =
        command
    else {
        return;
    };
    let NetworkArguments {
        listen: _,
        advertise: _,
        bootstrap: _,
        no_upnp: _,
        up: _,
        down: _,
        device: _,
        gpu_share: _,
        gpu_f16: _,
        threads: _,
        keep_history: _,
        stand: _,
        writes_per_day: _,
        least_step: _,
        monthly: _,
        hours: _,
    } = network;
    let Settings {
        listen: _,
        advertise: _,
        bootstrap: _,
        upnp: _,
        up: _,
        down: _,
        device: _,
        gpu_share: _,
        gpu_f16: _,
        threads: _,
        keep_history: _,
        writes_per_day: _,
        contribute: _,
        stand: _,
    } = settings;
    let Config {
        node: _,
        bootstrap: _,
        upnp: _,
        caps: _,
        compute: _,
        keep_history: _,
        writes_per_day: _,
        contribute: _,
        stand: _,
    } = config;
}
