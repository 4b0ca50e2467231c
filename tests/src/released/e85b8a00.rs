// @generated from the public API of commit e85b8a00. Never edit it: if it does not compile, a released program does not either.
// It names every public path, matches every exhaustive enum, and destructures every struct that a program can construct.
#![allow(warnings, clippy::all)]
use driftless_sim::Lie as _;
fn e0() { use driftless_sim::Lie as E; |e| match e { E::Equivocates{..} | E::Boasts{..} | E::StaleBase{..} | E::Certifies{..} | E::Invents{..} | E::Values{..} => () }; }
use driftless::cli::run as _;
use driftless::cli::main as _;
use driftless_sim::Setup as _;
fn s3() { use driftless_sim::Setup as E; |e| { let E { seed:_, manifest:_, quorum:_, elected:_, peers:_, link:_, special:_, detection:_, faults:_ } = e; }; }
use driftless_sim::World as _;
use driftless_compute::Sgd as _;
fn s5() { use driftless_compute::Sgd as E; |e| { let E { weight_decay:_, clip:_ } = e; }; }
use driftless_tables::onnx as _;
use driftless_tables::Cell as _;
fn e7() { use driftless_tables::Cell as E; |e| match e { E::Empty{..} | E::Number{..} | E::Date{..} | E::Text{..} => () }; }
use driftless_tables::read as _;
use driftless_output::Cell as _;
use driftless_output::Page as _;
use driftless::daemon::run as _;
use driftless::silos::Silo as _;
use driftless::silos::HEAD as _;
use driftless_compute::Data as _;
fn e14() { use driftless_compute::Data as E; |e| match e { E::Texts{..} | E::Rows{..} => () }; }
use driftless_compute::Rope as _;
fn s15() { use driftless_compute::Rope as E; |e| { let E { theta:_, skipped:_, scaling:_ } = e; }; }
use driftless_compute::Muon as _;
fn s16() { use driftless_compute::Muon as E; |e| { let E { rate:_, momentum:_ } = e; }; }
use driftless_tables::LIMIT as _;
use driftless_tables::Place as _;
fn s18() { use driftless_tables::Place as E; |e| { let E { path:_, line:_ } = e; }; }
use driftless_tables::Layer as _;
fn e19() { use driftless_tables::Layer as E; |e| match e { E::Dense{..} | E::Relu{..} | E::Image{..} | E::Convolution{..} | E::Pool{..} | E::Flat{..} => () }; }
use driftless_tables::Sheet as _;
use driftless::cli::Command as _;
fn e21() { use driftless::cli::Command as E; |e| match e { E::Demo{..} | E::New{..} | E::Join{..} | E::Run{..} | E::Serve{..} | E::Stop{..} | E::List{..} | E::Remove{..} | E::Set{..} | E::Dashboard{..} | E::Service{..} | E::Doctor{..} | E::Status{..} | E::Pause{..} | E::Resume{..} | E::Finish{..} | E::Leave{..} | E::Reset{..} | E::Verify{..} | E::History{..} | E::Members{..} | E::Audit{..} | E::Invite{..} | E::Revoke{..} | E::Invitations{..} | E::Eval{..} | E::Predict{..} | E::Sample{..} | E::Chat{..} | E::Export{..} | E::Import{..} | E::Preview{..} | E::Plan{..} | E::Bench{..} | E::Devices{..} | E::Identity{..} | E::Completions{..} | E::Man{..} | E::Peer{..} | E::ServeBlobs{..} => () }; }
use driftless::engine::RAMP as _;
use driftless::silos::silos as _;
use driftless::silos::cells as _;
use driftless::verify::Step as _;
fn e25() { use driftless::verify::Step as E; |e| match e { E::Block{..} | E::Bytes{..} | E::State{..} => () }; }
use driftless::blobs::Hooks as _;
fn s26() { use driftless::blobs::Hooks as E; |e| { let E { welcome:_, accept:_ } = e; }; }
use driftless::blobs::GROUP as _;
use driftless_sim::ValueLie as _;
use driftless_protocol::Hash as _;
use driftless_compute::CHATS as _;
use driftless_compute::Split as _;
fn e31() { use driftless_compute::Split as E; |e| match e { E::Shuffled{..} | E::Whole{..} => () }; }
use driftless_compute::Table as _;
use driftless_compute::Batch as _;
fn e33() { use driftless_compute::Batch as E; |e| match e { E::Tokens{..} | E::Rows{..} => () }; }
use driftless_compute::Shape as _;
fn e34() { use driftless_compute::Shape as E; |e| match e { E::Gpt{..} | E::Llama{..} | E::Mlp{..} | E::Cnn{..} | E::Logistic{..} | E::Language{..} => () }; }
use driftless_compute::AdamW as _;
fn s35() { use driftless_compute::AdamW as E; |e| { let E { beta1:_, beta2:_, epsilon:_, weight_decay:_, clip:_ } = e; }; }
use driftless_tables::is_idx as _;
use driftless_tables::Wishes as _;
fn s37() { use driftless_tables::Wishes as E; |e| { let E { label:_, classes:_, gaps:_, outputs:_, scaling:_, balanced:_ } = e; }; }
use driftless_output::Stream as _;
use driftless_output::Inputs as _;
use driftless_output::caught as _;
use driftless::cli::run_args as _;
use driftless::offline::find as _;
use driftless::offline::pick as _;
use driftless::store::Folder as _;
use driftless::blobs::Source as _;
fn s45() { use driftless::blobs::Source as E; |e| { let E { peer:_, addresses:_ } = e; }; }
use driftless::blobs::Pushed as _;
fn e46() { use driftless::blobs::Pushed as E; |e| match e { E::Stored{..} | E::AlreadyHeld{..} => () }; }
use driftless::control::Rate as _;
fn s47() { use driftless::control::Rate as E; |e| { let E { per_second:_, burst:_ } = e; }; }
use driftless::control::both as _;
use driftless_sim::PeerSetup as _;
fn s49() { use driftless_sim::PeerSetup as E; |e| { let E { seat:_, options:_, start:_, step:_, jitter:_, drift:_, access:_, reach:_, engine:_, lie:_ } = e; }; }
use driftless_sim::Violation as _;
fn s50() { use driftless_sim::Violation as E; |e| { let E { seed:_, time:_, peer:_, height:_, promise:_, what:_ } = e; }; }
use driftless_compute::SHARDS as _;
use driftless_compute::merged as _;
use driftless_compute::Corpus as _;
use driftless_compute::Engine as _;
fn e54() { use driftless_compute::Engine as E; |e| match e { E::Cpu{..} | E::Gpu{..} => () }; }
use driftless_compute::Family as _;
fn e55() { use driftless_compute::Family as E; |e| match e { E::Gpt{..} | E::Decoder{..} => () }; }
use driftless_compute::Tensor as _;
fn s56() { use driftless_compute::Tensor as E; |e| { let E { name:_, shape:_, offset:_ } = e; }; }
use driftless_compute::DIGITS as _;
use driftless_tables::LeftOut as _;
fn s58() { use driftless_tables::LeftOut as E; |e| { let E { name:_, reason:_ } = e; }; }
use driftless_tables::Scaling as _;
fn e59() { use driftless_tables::Scaling as E; |e| match e { E::Standard{..} | E::Largest{..} | E::Alike{..} => () }; }
use driftless_tables::Encoded as _;
fn s60() { use driftless_tables::Encoded as E; |e| { let E { features:_, labels:_ } = e; }; }
use driftless_tables::Encoder as _;
use driftless_tables::TakeRow as _;
use driftless::cli::Arguments as _;
fn s63() { use driftless::cli::Arguments as E; |e| { let E { dir:_, json:_, verbose:_, command:_ } = e; }; }
use driftless::offline::names as _;
use driftless::store::Warning as _;
fn e65() { use driftless::store::Warning as E; |e| match e { E::TornTail{..} | E::Snapshot{..} | E::Checkpoint{..} | E::JournalGone{..} => () }; }
use driftless::store::Options as _;
fn s66() { use driftless::store::Options as E; |e| { let E { keep_history:_, segment_bytes:_ } = e; }; }
use driftless::store::Listing as _;
fn s67() { use driftless::store::Listing as E; |e| { let E { block:_, control:_, pages:_ } = e; }; }
use driftless::verify::follow as _;
use driftless::verify::verify as _;
use driftless::blobs::Fetched as _;
fn s70() { use driftless::blobs::Fetched as E; |e| { let E { bytes:_, failures:_ } = e; }; }
use driftless::blobs::Welcome as _;
fn e71() { use driftless::blobs::Welcome as E; |e| match e { E::No{..} | E::Stranger{..} | E::Member{..} => () }; }
use driftless::blobs::Traffic as _;
use driftless::control::Reach as _;
fn e73() { use driftless::control::Reach as E; |e| match e { E::World{..} | E::Network{..} | E::Machine{..} => () }; }
use driftless::control::heard as _;
use driftless::control::ip_of as _;
use driftless_sim::disk::Disk as _;
use driftless_sim::peer::Peer as _;
use driftless_sim::setup::Lie as _;
use driftless_compute::Example as _;
fn s79() { use driftless_compute::Example as E; |e| { let E { name:_, bytes:_ } = e; }; }
use driftless_compute::Scaling as _;
fn e80() { use driftless_compute::Scaling as E; |e| match e { E::ByFormat{..} | E::Raw{..} => () }; }
use driftless_compute::give_up as _;
use driftless_compute::Adapter as _;
fn s82() { use driftless_compute::Adapter as E; |e| { let E { number:_, name:_, backend:_, software:_ } = e; }; }
use driftless_compute::Trainer as _;
use driftless_compute::GpuInfo as _;
use driftless_shapes::shape_of as _;
use driftless_shapes::model_of as _;
use driftless_tables::describe as _;
use driftless::daemon::Options as _;
use driftless::store::TornTail as _;
fn s89() { use driftless::store::TornTail as E; |e| { let E { file:_, offset:_, height:_ } = e; }; }
use driftless::verify::Problem as _;
fn s90() { use driftless::verify::Problem as E; |e| { let E { file:_, height:_, root:_, reason:_ } = e; }; }
use driftless::bandwidth::Rate as _;
use driftless::bandwidth::Caps as _;
fn s92() { use driftless::bandwidth::Caps as E; |e| { let E { up:_, down:_ } = e; }; }
use driftless::blobs::OpenBlob as _;
use driftless::blobs::MAX_BLOB as _;
use driftless::control::Limits as _;
fn s95() { use driftless::control::Limits as E; |e| { let E { established_incoming:_, established_outgoing:_, established_total:_, established_per_peer:_, pending_incoming:_, pending_outgoing:_, message:_, reply:_, outbox_messages:_, outbox_bytes:_, events:_, commands:_, serving:_, serving_per_peer:_, requests:_, request_timeout:_, sessions:_, kept:_, reached:_, rates:_, ban:_, duplicate_grace:_, idle:_, ping:_ } = e; }; }
use driftless::control::key_of as _;
use driftless::control::RELAYS as _;
use driftless::directory::PORT as _;
use driftless_sim::report::Run as _;
fn s99() { use driftless_sim::report::Run as E; |e| { let E { name:_, about:_, scenario:_, regions:_, summary:_, world:_ } = e; }; }
use driftless_sim::search::Cut as _;
fn s100() { use driftless_sim::search::Cut as E; |e| { let E { peers:_, faults:_, wishes:_, tokens:_ } = e; }; }
use driftless_protocol::PeerKey as _;
use driftless_compute::IdxError as _;
fn e102() { use driftless_compute::IdxError as E; |e| match e { E::Header{..} | E::Type{..} | E::Sizes{..} | E::Length{..} | E::NoLabels{..} | E::NoImages{..} | E::NotLabels{..} | E::Count{..} => () }; }
use driftless_compute::Mismatch as _;
fn e103() { use driftless_compute::Mismatch as E; |e| match e { E::Kind{..} | E::Texts{..} | E::Inputs{..} | E::Values{..} | E::Labels{..} => () }; }
use driftless_compute::Progress as _;
fn s104() { use driftless_compute::Progress as E; |e| { let E { path:_, read:_, bytes:_, tokens:_ } = e; }; }
use driftless_compute::evaluate as _;
use driftless_compute::Encoding as _;
fn e106() { use driftless_compute::Encoding as E; |e| match e { E::E3M0{..} | E::Uniform{..} | E::Statistical{..} => () }; }
use driftless_compute::GpuError as _;
fn e107() { use driftless_compute::GpuError as E; |e| match e { E::NoAdapter{..} | E::Unknown{..} | E::Refused{..} | E::Unfit{..} | E::TooSmall{..} | E::Lost{..} => () }; }
use driftless_compute::adapters as _;
use driftless_compute::Adapters as _;
fn s109() { use driftless_compute::Adapters as E; |e| { let E { rank:_, alpha:_ } = e; }; }
use driftless_compute::CnnShape as _;
fn s110() { use driftless_compute::CnnShape as E; |e| { let E { side:_, channels:_, filters:_, classes:_ } = e; }; }
use driftless_compute::GptShape as _;
fn s111() { use driftless_compute::GptShape as E; |e| { let E { layers:_, heads:_, width:_, context:_, vocabulary:_ } = e; }; }
use driftless_compute::MlpShape as _;
fn s112() { use driftless_compute::MlpShape as E; |e| { let E { inputs:_, hidden:_, layers:_, classes:_ } = e; }; }
use driftless_compute::RowShape as _;
fn s113() { use driftless_compute::RowShape as E; |e| { let E { inputs:_, classes:_ } = e; }; }
use driftless_compute::give_way as _;
use driftless_compute::Schedule as _;
fn s115() { use driftless_compute::Schedule as E; |e| { let E { peak:_, warm_up:_, floor:_ } = e; }; }
use driftless_tables::Described as _;
fn s116() { use driftless_tables::Described as E; |e| { let E { schema:_, rows:_, left_out:_ } = e; }; }
use driftless_tables::CellError as _;
fn e117() { use driftless_tables::CellError as E; |e| match e { E::Cells{..} | E::Alone{..} | E::Number{..} | E::Mixed{..} | E::Date{..} | E::TwoNumbers{..} | E::TwoDates{..} | E::Control{..} | E::Word{..} | E::Gap{..} | E::NoLabel{..} => () }; }
use driftless_output::printable as _;
use driftless_platform::path_in as _;
use driftless::daemon::Settings as _;
fn s120() { use driftless::daemon::Settings as E; |e| { let E { listen:_, advertise:_, bootstrap:_, upnp:_, up:_, down:_, device:_, gpu_share:_, gpu_f16:_, threads:_, keep_history:_, writes_per_day:_, contribute:_, stand:_ } = e; }; }
use driftless::engine::data_for as _;
use driftless::engine::shape_of as _;
use driftless::offline::Offline as _;
fn s123() { use driftless::offline::Offline as E; |e| { let E { folder:_, charter:_, state:_, missing:_ } = e; }; }
use driftless::store::ReadBlock as _;
fn s124() { use driftless::store::ReadBlock as E; |e| { let E { block:_, hash:_, after_gap:_, file:_, offset:_ } = e; }; }
use driftless::verify::Followed as _;
fn s125() { use driftless::verify::Followed as E; |e| { let E { read:_, before:_, plan:_ } = e; }; }
use driftless::verify::Verified as _;
fn s126() { use driftless::verify::Verified as E; |e| { let E { session:_, name:_, founded_on:_, voters:_, first:_, gaps:_, height:_, digest:_, replayed_from:_, unfollowed:_, hashes:_, contributions:_, bytes:_, problems:_ } = e; }; }
use driftless::blobs::BindError as _;
fn e127() { use driftless::blobs::BindError as E; |e| match e { E::Listen{..} | E::Identity{..} => () }; }
use driftless::blobs::BlobEvent as _;
fn e128() { use driftless::blobs::BlobEvent as E; |e| match e { E::Received{..} => () }; }
use driftless::blobs::DataPlane as _;
use driftless::blobs::PushError as _;
fn e130() { use driftless::blobs::PushError as E; |e| match e { E::Store{..} | E::Declined{..} | E::Empty{..} | E::Peer{..} => () }; }
use driftless::blobs::BlobStore as _;
use driftless::control::Belongs as _;
use driftless::control::Verdict as _;
fn e133() { use driftless::control::Verdict as E; |e| match e { E::Accept{..} | E::Ignore{..} | E::Reject{..} => () }; }
use driftless::control::Control as _;
use driftless::control::Dropped as _;
fn s135() { use driftless::control::Dropped as E; |e| { let E { commands:_, events:_, over_rate:_ } = e; }; }
use driftless::control::peer_of as _;
use driftless::control::Traffic as _;
fn s137() { use driftless::control::Traffic as E; |e| { let E { sent:_, received:_ } = e; }; }
use driftless_sim::search::Draw as _;
fn s138() { use driftless_sim::search::Draw as E; |e| { let E { setup:_, wishes:_, everybody:_ } = e; }; }
use driftless_sim::search::Wish as _;
fn s139() { use driftless_sim::search::Wish as E; |e| { let E { at:_, peer:_, command:_ } = e; }; }
use driftless_sim::setup::Setup as _;
use driftless_sim::world::World as _;
use driftless_compute::CpuEngine as _;
use driftless_compute::DataError as _;
fn e143() { use driftless_compute::DataError as E; |e| match e { E::NoTexts{..} | E::Missing{..} | E::NotAFile{..} | E::Empty{..} | E::TooShort{..} | E::Io{..} | E::NotUtf8{..} | E::TokenizerTooLarge{..} | E::Tokenizer{..} | E::Context{..} | E::Other{..} | E::NoTables{..} | E::Table{..} => () }; }
use driftless_compute::LineError as _;
fn e144() { use driftless_compute::LineError as E; |e| match e { E::Fields{..} | E::SingleField{..} | E::Features{..} | E::Number{..} | E::Label{..} | E::Entry{..} | E::Index{..} => () }; }
use driftless_compute::Tokenizer as _;
use driftless_compute::GpuEngine as _;
use driftless_compute::TextShape as _;
fn s147() { use driftless_compute::TextShape as E; |e| { let E { context:_, vocabulary:_ } = e; }; }
use driftless_compute::Optimizer as _;
fn e148() { use driftless_compute::Optimizer as E; |e| match e { E::AdamW{..} | E::Muon{..} | E::Sgd{..} | E::None{..} => () }; }
use driftless_tables::TableError as _;
fn e149() { use driftless_tables::TableError as E; |e| match e { E::NoFiles{..} | E::Io{..} | E::File{..} | E::TooWide{..} | E::Cell{..} | E::Schema{..} => () }; }
use driftless_output::OutputFile as _;
use driftless::cli::report::Line as _;
fn s151() { use driftless::cli::report::Line as E; |e| { let E { report:_, peer:_, session:_, at:_, bytes_sent:_, bytes_received:_, disk_use:_ } = e; }; }
use driftless::store::StoreError as _;
fn e152() { use driftless::store::StoreError as E; |e| match e { E::Locked{..} | E::Identity{..} | E::NoSession{..} | E::SessionExists{..} | E::Manifest{..} | E::WrongCharter{..} | E::OtherSession{..} | E::Corrupt{..} | E::CorruptBlob{..} | E::NoFolder{..} | E::NotFound{..} | E::Journal{..} | E::NoState{..} | E::NotNext{..} | E::Fork{..} | E::AlreadySigned{..} | E::WrongRoot{..} | E::WrongPage{..} | E::Full{..} | E::Io{..} | E::NeedsUpdate{..} => () }; }
use driftless::store::FolderLock as _;
use driftless::verify::FoundedOn as _;
fn s154() { use driftless::verify::FoundedOn as E; |e| { let E { session:_, height:_, digest:_, certified:_ } = e; }; }
use driftless::bandwidth::Bucket as _;
use driftless::blobs::FetchError as _;
fn e156() { use driftless::blobs::FetchError as E; |e| match e { E::TooLong{..} | E::Length{..} | E::NoSource{..} | E::Store{..} => () }; }
use driftless::blobs::StoreError as _;
fn e157() { use driftless::blobs::StoreError as E; |e| match e { E::NotFound{..} | E::Corrupt{..} | E::Full{..} | E::Io{..} => () }; }
use driftless::control::GossipId as _;
use driftless::control::relay_of as _;
use driftless::control::to_relay as _;
use driftless::directory::Listed as _;
fn s161() { use driftless::directory::Listed as E; |e| { let E { manifest:_, peers:_, addresses:_ } = e; }; }
use driftless::disk_use::DiskUse as _;
fn s162() { use driftless::disk_use::DiskUse as E; |e| { let E { fsyncs:_, bytes_written:_, seconds:_ } = e; }; }
use driftless_sim::faults::Fault as _;
fn e163() { use driftless_sim::faults::Fault as E; |e| match e { E::Crash{..} | E::Copy{..} | E::Restore{..} | E::Flip{..} | E::Miscompute{..} | E::Unreadable{..} | E::Full{..} | E::Slow{..} | E::Partition{..} | E::Heal{..} | E::Loss{..} | E::Bandwidth{..} | E::ConnectionLimit{..} | E::Change{..} => () }; }
use driftless_sim::network::Link as _;
fn s164() { use driftless_sim::network::Link as E; |e| { let E { latency:_, jitter:_, loss:_, duplicated:_, bandwidth:_ } = e; }; }
use driftless_sim::peer::Traffic as _;
fn s165() { use driftless_sim::peer::Traffic as E; |e| { let E { messages_sent:_, messages_received:_, blobs_sent:_, blobs_received:_ } = e; }; }
use driftless_sim::report::Chart as _;
use driftless_sim::search::trace as _;
use driftless_compute::bench::run as _;
use driftless_compute::Evaluation as _;
fn s169() { use driftless_compute::Evaluation as E; |e| { let E { loss:_, accuracy:_, samples:_ } = e; }; }
use driftless_compute::TableError as _;
fn e170() { use driftless_compute::TableError as E; |e| match e { E::Line{..} | E::Unknown{..} | E::TooFewRows{..} | E::TooLarge{..} | E::TooLong{..} | E::Inputs{..} | E::Mixed{..} | E::Label{..} | E::Idx{..} | E::Gzip{..} => () }; }
use driftless_compute::StepReport as _;
fn s171() { use driftless_compute::StepReport as E; |e| { let E { loss:_, gradient_norm:_ } = e; }; }
use driftless_compute::GpuOptions as _;
fn s172() { use driftless_compute::GpuOptions as E; |e| { let E { adapter:_, share:_, f16:_, tiles:_ } = e; }; }
use driftless_compute::LlamaShape as _;
fn s173() { use driftless_compute::LlamaShape as E; |e| { let E { layers:_, heads:_, kv_heads:_, width:_, hidden:_, context:_, vocabulary:_, theta:_, epsilon:_, tied:_ } = e; }; }
use driftless_compute::ShapeError as _;
fn e174() { use driftless_compute::ShapeError as E; |e| match e { E::Zero{..} | E::TooLarge{..} | E::TooSmall{..} | E::Heads{..} | E::RotaryHeads{..} | E::SharedHeads{..} | E::OddHeads{..} | E::Scaling{..} | E::Regularization{..} => () }; }
use driftless_compute::TrainError as _;
fn e175() { use driftless_compute::TrainError as E; |e| match e { E::Mismatch{..} | E::SampleCount{..} | E::Step{..} => () }; }
use driftless_compute::LoraConfig as _;
use driftless_compute::AUSTRALIAN as _;
use driftless_presets::TermsError as _;
fn e178() { use driftless_presets::TermsError as E; |e| match e { E::NoData{..} | E::Data{..} | E::Tokenizer{..} | E::Mismatch{..} | E::Import{..} | E::Model{..} | E::Manifest{..} | E::Layout{..} | E::FileName{..} | E::OtherData{..} | E::Unused{..} | E::Randomness{..} | E::Read{..} => () }; }
use driftless_platform::data_home as _;
use driftless::cli::report::short as _;
use driftless::engine::check_size as _;
use driftless::store::ChainReader as _;
use driftless::store::EngineFiles as _;
use driftless::store::check_reset as _;
use driftless::store::StoreReader as _;
use driftless::succession::Wishes as _;
fn s186() { use driftless::succession::Wishes as E; |e| { let E { name:_, model:_, data:_, tokenizer:_, combine:_, pacing:_, overrides:_, committee:_, admission:_, stop_at:_ } = e; }; }
use driftless::verify::charter_of as _;
use driftless::bandwidth::Limiter as _;
use driftless::blobs::outboard_of as _;
use driftless::blobs::SourceError as _;
fn e190() { use driftless::blobs::SourceError as E; |e| match e { E::Unreachable{..} | E::WrongPeer{..} | E::Refused{..} | E::NotFound{..} | E::WrongLength{..} | E::Busy{..} | E::WrongByte{..} | E::Truncated{..} | E::Stalled{..} | E::Failed{..} | E::Malformed{..} | E::Lost{..} => () }; }
use driftless::blobs::group_count as _;
use driftless::control::SendError as _;
fn e192() { use driftless::control::SendError as E; |e| match e { E::Full{..} | E::NotConnected{..} | E::TooLong{..} => () }; }
use driftless::control::PeerRates as _;
fn s193() { use driftless::control::PeerRates as E; |e| { let E { messages:_, bytes:_, strikes:_ } = e; }; }
use driftless_sim::checkers::Fold as _;
use driftless_sim::network::Reach as _;
fn e195() { use driftless_sim::network::Reach as E; |e| match e { E::Dialable{..} | E::BehindNat{..} | E::RelayOnly{..} => () }; }
use driftless_sim::scenario::Plan as _;
fn s196() { use driftless_sim::scenario::Plan as E; |e| { let E { setup:_, wishes:_, regions:_ } = e; }; }
use driftless_sim::search::shrink as _;
use driftless_sim::search::search as _;
use driftless_sim::world::Decided as _;
fn s199() { use driftless_sim::world::Decided as E; |e| { let E { at:_, closed:_, tokens:_, sent:_ } = e; }; }
use driftless_compute::with_labels as _;
use driftless_compute::EngineError as _;
fn e201() { use driftless_compute::EngineError as E; |e| match e { E::Ending{..} | E::Shape{..} | E::Mismatch{..} | E::Gpu{..} | E::NotOnGpu{..} | E::Option{..} | E::ForwardOnly{..} | E::Threads{..} | E::TokenCount{..} | E::Kind{..} | E::RowCount{..} | E::Label{..} | E::SampleCount{..} | E::NoSamples{..} | E::Token{..} | E::LearningRate{..} | E::NonFinite{..} => () }; }
use driftless_compute::RopeScaling as _;
fn e202() { use driftless_compute::RopeScaling as E; |e| match e { E::Linear{..} | E::Llama3{..} | E::Partial{..} | E::Yarn{..} | E::LongRope{..} => () }; }
use driftless_compute::TrainReport as _;
fn s203() { use driftless_compute::TrainReport as E; |e| { let E { losses:_, gradient_norms:_ } = e; }; }
use driftless_tables::texts::Forms as _;
fn s204() { use driftless_tables::texts::Forms as E; |e| { let E { between:_, chats:_, chat:_ } = e; }; }
use driftless_tables::texts::plain as _;
use driftless_output::OutputFolder as _;
use driftless::cli::report::Report as _;
fn e207() { use driftless::cli::report::Report as E; |e| match e { E::Started{..} | E::Founded{..} | E::Fetching{..} | E::Joined{..} | E::Removed{..} | E::Revoked{..} | E::Changed{..} | E::Trained{..} | E::Announced{..} | E::Block{..} | E::Evaluated{..} | E::HeldOut{..} | E::Validated{..} | E::AddsNoise{..} | E::Paused{..} | E::Resumed{..} | E::Seats{..} | E::Reset{..} | E::CatchingUp{..} | E::Ended{..} | E::Warning{..} | E::Error{..} => () }; }
use driftless::cli::report::reason as _;
use driftless::session::node::Node as _;
use driftless::store::check_taking as _;
use driftless::store::read_listing as _;
use driftless::store::SessionStore as _;
use driftless::control::is_relayed as _;
use driftless::directory::to_bytes as _;
use driftless::disk_use::DiskMeter as _;
use driftless_sim::engine::Nominal as _;
use driftless_sim::engine::StandIn as _;
use driftless_sim::faults::crashes as _;
use driftless_sim::search::Finding as _;
fn e219() { use driftless_sim::search::Finding as E; |e| match e { E::Violation{..} | E::Stuck{..} | E::Panic{..} => () }; }
use driftless_sim::search::quietly as _;
use driftless_sim::search::try_out as _;
use driftless_sim::table::Progress as _;
use driftless_protocol::method::Co2 as _;
fn s223() { use driftless_protocol::method::Co2 as E; |e| { let E { period:_, eta:_, beta:_, phi:_, penalty:_, codec:_ } = e; }; }
use driftless_protocol::model::Rope as _;
fn s224() { use driftless_protocol::model::Rope as E; |e| { let E { theta:_, skipped:_, scaling:_ } = e; }; }
use driftless_protocol::model::Init as _;
fn e225() { use driftless_protocol::model::Init as E; |e| match e { E::Normal{..} | E::Residual{..} | E::He{..} | E::Zero{..} | E::One{..} => () }; }
use driftless_compute::TableOptions as _;
fn s226() { use driftless_compute::TableOptions as E; |e| { let E { inputs:_, scaling:_, split:_ } = e; }; }
use driftless_compute::Perturbation as _;
fn s227() { use driftless_compute::Perturbation as E; |e| { let E { key:_, normal:_, size:_ } = e; }; }
use driftless_compute::DecoderShape as _;
fn s228() { use driftless_compute::DecoderShape as E; |e| { let E { layers:_, heads:_, kv_heads:_, head_width:_, width:_, hidden:_, context:_, vocabulary:_, rope:_, epsilon:_, tied:_, biases:_, head_norms:_, sliding:_ } = e; }; }
use driftless_compute::TrainedShape as _;
use driftless_tables::SchemaOptions as _;
use driftless_presets::crowd::Worth as _;
fn s231() { use driftless_presets::crowd::Worth as E; |e| { let E { machines:_, rounds:_, is_extrapolated:_ } = e; }; }
use driftless_presets::crowd::suits as _;
use driftless_presets::crowd::Crowd as _;
fn s233() { use driftless_presets::crowd::Crowd as E; |e| { let E { around:_, counts_optimizer:_, plan:_, batch:_, period:_, aggregation:_ } = e; }; }
use driftless_presets::sizing::Open as _;
fn s234() { use driftless_presets::sizing::Open as E; |e| { let E { method:_, period:_, aggregation:_ } = e; }; }
use driftless_presets::tables::open as _;
use driftless_network::blobs::Hooks as _;
use driftless_network::blobs::GROUP as _;
use driftless::engine::total_memory as _;
use driftless::session::node::Reach as _;
use driftless::store::held_out::all as _;
use driftless::store::held_out::sum as _;
use driftless::store::SessionFolder as _;
use driftless::store::read_snapshot as _;
use driftless::store::snapshot_path as _;
use driftless::succession::found_on as _;
use driftless::bandwidth::RateError as _;
use driftless::blobs::OUTBOARD_FROM as _;
use driftless::blobs::IdentityError as _;
use driftless::control::DialFailure as _;
fn e249() { use driftless::control::DialFailure as E; |e| match e { E::WrongPeer{..} | E::Own{..} | E::Denied{..} | E::Unreachable{..} => () }; }
use driftless::control::ReplyHandle as _;
use driftless::directory::DIRECTORY as _;
use driftless_sim::checkers::Quorum as _;
use driftless_sim::checkers::Broken as _;
fn s253() { use driftless_sim::checkers::Broken as E; |e| { let E { promise:_, what:_ } = e; }; }
use driftless_sim::engine::shape_of as _;
use driftless_sim::network::Network as _;
use driftless_sim::peer::SetupError as _;
use driftless_sim::setup::PeerSetup as _;
use driftless_sim::setup::DETECTION as _;
use driftless_sim::world::Violation as _;
use driftless_protocol::method::Clip as _;
fn s260() { use driftless_protocol::method::Clip as E; |e| { let E { factor:_ } = e; }; }
use driftless_protocol::method::Ef21 as _;
fn s261() { use driftless_protocol::method::Ef21 as E; |e| { let E { batches:_, gamma:_, eta:_, members:_, codec:_ } = e; }; }
use driftless_protocol::model::Model as _;
fn e262() { use driftless_protocol::model::Model as E; |e| match e { E::Gpt{..} | E::Mlp{..} | E::Cnn{..} | E::Logistic{..} | E::Llama{..} | E::Dense{..} | E::Language{..} | E::TokenRows{..} | E::External{..} => () }; }
use driftless_compute::cancel_passes as _;
use driftless_compute::EngineOptions as _;
fn s264() { use driftless_compute::EngineOptions as E; |e| { let E { threads:_, batch:_, optimizer:_ } = e; }; }
use driftless_compute::AdapterChoice as _;
fn e265() { use driftless_compute::AdapterChoice as E; |e| match e { E::Best{..} | E::Number{..} | E::Named{..} => () }; }
use driftless_compute::LanguageShape as _;
fn s266() { use driftless_compute::LanguageShape as E; |e| { let E { family:_, window:_, adapters:_ } = e; }; }
use driftless_compute::LogisticShape as _;
fn s267() { use driftless_compute::LogisticShape as E; |e| { let E { inputs:_, regularization:_ } = e; }; }
use driftless_presets::crowd::Choice as _;
fn s268() { use driftless_presets::crowd::Choice as E; |e| { let E { manifest:_, around:_, plan:_, worth:_ } = e; }; }
use driftless_presets::tables::lines as _;
use driftless_presets::tuning::apply as _;
use driftless_network::blobs::Source as _;
use driftless_network::blobs::Pushed as _;
use driftless_network::control::Rate as _;
use driftless_network::control::both as _;
use driftless::engine::device::Share as _;
use driftless::engine::device::cores as _;
use driftless::engine::TrainerEngine as _;
use driftless::offline::OfflineError as _;
fn e278() { use driftless::offline::OfflineError as E; |e| match e { E::Store{..} | E::Layout{..} | E::NotCertified{..} | E::Invalid{..} | E::Candidate{..} | E::Digest{..} | E::Genesis{..} | E::TooLarge{..} | E::NoSession{..} | E::NoText{..} => () }; }
use driftless::session::node::Listen as _;
fn e279() { use driftless::session::node::Listen as E; |e| match e { E::Kept{..} | E::At{..} => () }; }
use driftless::store::held_out::keep as _;
use driftless::control::ControlError as _;
fn e281() { use driftless::control::ControlError as E; |e| match e { E::BadAddress{..} | E::PortInUse{..} | E::Listen{..} | E::Setup{..} => () }; }
use driftless::control::RequestError as _;
fn e282() { use driftless::control::RequestError as E; |e| match e { E::NotConnected{..} | E::Busy{..} | E::TooLong{..} | E::Timeout{..} | E::Declined{..} | E::ConnectionClosed{..} | E::Unsupported{..} | E::BadReply{..} | E::Stopped{..} => () }; }
use driftless::control::ControlEvent as _;
fn e283() { use driftless::control::ControlEvent as E; |e| match e { E::Message{..} | E::Gossip{..} | E::Request{..} | E::Connected{..} | E::Disconnected{..} | E::Restarted{..} | E::Identified{..} | E::DialFailed{..} | E::Subscribed{..} | E::ListenAddress{..} => () }; }
use driftless::directory::from_bytes as _;
use driftless_sim::checkers::Promise as _;
fn e285() { use driftless_sim::checkers::Promise as E; |e| match e { E::OneDigest{..} | E::CountedOnce{..} | E::SignedOnce{..} | E::Fold{..} | E::Quorum{..} | E::Members{..} | E::Seats{..} | E::Contributions{..} | E::Innocent{..} | E::Influence{..} | E::Clock{..} | E::Caps{..} | E::Progress{..} | E::Bounds{..} | E::Driver{..} => () }; }
use driftless_sim::engine::CostModel as _;
fn s286() { use driftless_sim::engine::CostModel as E; |e| { let E { parameters:_, losses:_ } = e; }; }
use driftless_sim::engine::LossCurve as _;
use driftless_sim::engine::CpuEngine as _;
use driftless_sim::engine::Landscape as _;
fn e289() { use driftless_sim::engine::Landscape as E; |e| match e { E::Bowl{..} | E::Slope{..} => () }; }
use driftless_sim::engine::SimEngine as _;
fn e290() { use driftless_sim::engine::SimEngine as E; |e| match e { E::Cpu{..} | E::StandIn{..} | E::Cost{..} => () }; }
use driftless_sim::table::ef21::Case as _;
fn s291() { use driftless_sim::table::ef21::Case as E; |e| { let E { name:_, peers:_, participation:_, ratio:_, rounds:_ } = e; }; }
use driftless_sim::world::Simulation as _;
use driftless_protocol::method::Rules as _;
fn s293() { use driftless_protocol::method::Rules as E; |e| { let E { codec:_, combine:_, clip:_, max_lag:_ } = e; }; }
use driftless_protocol::model::Family as _;
fn e294() { use driftless_protocol::model::Family as E; |e| match e { E::Gpt{..} | E::Decoder{..} => () }; }
use driftless_protocol::model::Tensor as _;
fn s295() { use driftless_protocol::model::Tensor as E; |e| { let E { name:_, shape:_, init:_, placement:_ } = e; }; }
use driftless_protocol::planner::Disk as _;
fn s296() { use driftless_protocol::planner::Disk as E; |e| { let E { snapshots:_, blobs:_, chain:_, checkpoints:_, written_a_day:_ } = e; }; }
use driftless_protocol::planner::Pace as _;
fn s297() { use driftless_protocol::planner::Pace as E; |e| { let E { transfer:_, exchange:_, covered:_, period:_, utilization:_, tokens_per_second:_, seconds:_ } = e; }; }
use driftless_protocol::planner::Role as _;
fn e298() { use driftless_protocol::planner::Role as E; |e| match e { E::Contributor{..} | E::Voter{..} | E::Follower{..} => () }; }
use driftless_protocol::planner::Link as _;
use driftless_protocol::planner::Line as _;
fn s300() { use driftless_protocol::planner::Line as E; |e| { let E { up:_, down:_ } = e; }; }
use driftless_protocol::planner::Plan as _;
fn s301() { use driftless_protocol::planner::Plan as E; |e| { let E { parameters:_, steps:_, blobs:_, drawn:_, roles:_, pace:_, slots:_ } = e; }; }
use driftless_protocol::planner::plan as _;
use driftless_compute::gpu_bench::run as _;
use driftless_presets::sizing::Sizing as _;
use driftless_presets::sizing::choose as _;
use driftless_presets::tables::Wanted as _;
fn e306() { use driftless_presets::tables::Wanted as E; |e| match e { E::Mlp{..} | E::Linear{..} | E::Whole{..} => () }; }
use driftless_presets::tuning::METHOD as _;
use driftless_presets::tuning::EPOCHS as _;
use driftless_presets::tuning::preset as _;
use driftless_output::without_formula as _;
use driftless_platform::machine::Load as _;
fn s311() { use driftless_platform::machine::Load as E; |e| { let E { own_cores:_, other_cores:_, memory:_ } = e; }; }
use driftless_network::blobs::Fetched as _;
use driftless_network::blobs::Welcome as _;
use driftless_network::blobs::Traffic as _;
use driftless_network::control::Reach as _;
use driftless_network::control::heard as _;
use driftless_network::control::ip_of as _;
use driftless::engine::device::Device as _;
fn e318() { use driftless::engine::device::Device as E; |e| match e { E::Auto{..} | E::Cpu{..} | E::Gpu{..} => () }; }
use driftless::engine::quality::Class as _;
fn s319() { use driftless::engine::quality::Class as E; |e| { let E { name:_, rows:_, recall:_, precision:_ } = e; }; }
use driftless::founding::tables::open as _;
use driftless::founding::terms::Terms as _;
fn s321() { use driftless::founding::terms::Terms as E; |e| { let E { name:_, preset:_, data:_, tokenizer:_, parameters:_, committee:_, admission:_, combine:_, stop_at:_, deadline:_, pacing:_ } = e; }; }
use driftless::founding::terms::found as _;
use driftless::founding::texts::Reads as _;
fn s323() { use driftless::founding::texts::Reads as E; |e| { let E { tokenizer:_, companions:_ } = e; }; }
use driftless::founding::texts::plain as _;
use driftless::store::newest_snapshot as _;
use driftless::store::read_committees as _;
use driftless::control::ControlConfig as _;
fn s327() { use driftless::control::ControlConfig as E; |e| { let E { seed:_, listen:_, external:_, agent:_, limits:_ } = e; }; }
use driftless_sim::checkers::Checkers as _;
use driftless_sim::engine::CostEngine as _;
use driftless_sim::engine::EngineKind as _;
fn e330() { use driftless_sim::engine::EngineKind as E; |e| match e { E::Cpu{..} | E::StandIn{..} | E::Cost{..} | E::CpuOn{..} | E::CpuWith{..} => () }; }
use driftless_sim::faults::partitions as _;
use driftless_sim::scenario::Scenario as _;
use driftless_sim::table::chaos::Cell as _;
fn s333() { use driftless_sim::table::chaos::Cell as E; |e| { let E { peers:_, failures:_ } = e; }; }
use driftless_sim::table::digits::Row as _;
use driftless_sim::table::ef21::CASES as _;
use driftless_sim::table::ef21::Found as _;
fn s336() { use driftless_sim::table::ef21::Found as E; |e| { let E { ratio:_, plain:_, weighted:_ } = e; }; }
use driftless_sim::table::ef21::holds as _;
use driftless_protocol::method::Method as _;
fn e338() { use driftless_protocol::method::Method as E; |e| match e { E::StreamingDiLoCo{..} | E::SparseLoCo{..} | E::Co2{..} | E::Ef21{..} | E::OneByte{..} | E::FedCompass{..} | E::TernLoCo{..} => () }; }
use driftless_protocol::planner::Peers as _;
fn s339() { use driftless_protocol::planner::Peers as E; |e| { let E { contributors:_, voters:_, followers:_ } = e; }; }
use driftless_protocol::planner::Bytes as _;
fn s340() { use driftless_protocol::planner::Bytes as E; |e| { let E { blobs_sent:_, blobs_received:_, control_sent:_, control_received:_ } = e; }; }
use driftless_protocol::planner::Needs as _;
fn s341() { use driftless_protocol::planner::Needs as E; |e| { let E { bytes:_, memory:_, disk:_ } = e; }; }
use driftless_compute::rng::initialise as _;
use driftless_compute::CheckpointError as _;
fn e343() { use driftless_compute::CheckpointError as E; |e| match e { E::Magic{..} | E::Version{..} | E::Shape{..} | E::Length{..} | E::Hash{..} | E::NonFinite{..} => () }; }
use driftless_shapes::trained_shape_of as _;
use driftless_network::bandwidth::Rate as _;
use driftless_network::bandwidth::Caps as _;
use driftless_network::blobs::OpenBlob as _;
use driftless_network::blobs::MAX_BLOB as _;
use driftless_network::control::Limits as _;
use driftless_network::control::key_of as _;
use driftless_network::control::RELAYS as _;
use driftless_network::directory::PORT as _;
use driftless::cli::report::ClosedSlot as _;
fn s353() { use driftless::cli::report::ClosedSlot as E; |e| { let E { stream:_, ordinal:_, counted:_ } = e; }; }
use driftless::engine::device::Compute as _;
fn s354() { use driftless::engine::device::Compute as E; |e| { let E { device:_, threads:_, gpu_share:_, gpu_f16:_, tiles:_ } = e; }; }
use driftless::engine::quality::Values as _;
fn s355() { use driftless::engine::quality::Values as E; |e| { let E { r2:_, rmse:_, mae:_ } = e; }; }
use driftless::founding::tables::lines as _;
use driftless::founding::tuning::apply as _;
use driftless::store::snapshot_heights as _;
use driftless::succession::read_parent as _;
use driftless_sim::checkers::Invariant as _;
use driftless_sim::search::UserCommand as _;
use driftless_sim::table::chaos::PEERS as _;
use driftless_sim::table::chaos::Terms as _;
fn s363() { use driftless_sim::table::chaos::Terms as E; |e| { let E { seed:_, lasting:_, decoupled:_ } = e; }; }
use driftless_sim::table::digits::ROWS as _;
use driftless_sim::table::digits::rows as _;
use driftless_sim::table::methods::Row as _;
fn s366() { use driftless_sim::table::methods::Row as E; |e| { let E { name:_, kind:_, rates:_, reference:_ } = e; }; }
use driftless_sim::table::traffic::Row as _;
fn s367() { use driftless_sim::table::traffic::Row as E; |e| { let E { tokens:_, paper:_ } = e; }; }
use driftless_protocol::method::OneByte as _;
fn s368() { use driftless_protocol::method::OneByte as E; |e| { let E { estimator:_, directions:_, samples:_, batch_steps:_, staleness:_, epsilon:_, rate:_, audit:_ } = e; }; }
use driftless_protocol::method::Combine as _;
fn e369() { use driftless_protocol::method::Combine as E; |e| match e { E::Mean{..} | E::Median{..} | E::TrimmedMean{..} | E::RadialDirectional{..} | E::FedHyper{..} | E::EncodedMean{..} => () }; }
use driftless_protocol::method::Overrun as _;
fn e370() { use driftless_protocol::method::Overrun as E; |e| match e { E::Strict{..} | E::Slot{..} | E::Steps{..} => () }; }
use driftless_protocol::model::GptShape as _;
fn s371() { use driftless_protocol::model::GptShape as E; |e| { let E { layers:_, heads:_, width:_, context:_, vocabulary:_ } = e; }; }
use driftless_protocol::model::Adapters as _;
fn s372() { use driftless_protocol::model::Adapters as E; |e| { let E { rank:_, alpha:_ } = e; }; }
use driftless_protocol::model::CnnShape as _;
fn s373() { use driftless_protocol::model::CnnShape as E; |e| { let E { side:_, channels:_, filters:_, classes:_ } = e; }; }
use driftless_protocol::model::MlpShape as _;
fn s374() { use driftless_protocol::model::MlpShape as E; |e| { let E { inputs:_, hidden:_, layers:_, classes:_ } = e; }; }
use driftless_protocol::planner::memory as _;
use driftless_protocol::planner::Advice as _;
fn s376() { use driftless_protocol::planner::Advice as E; |e| { let E { index:_, reason:_ } = e; }; }
use driftless_protocol::planner::Limits as _;
fn s377() { use driftless_protocol::planner::Limits as E; |e| { let E { memory:_, disk:_ } = e; }; }
use driftless_protocol::planner::Misfit as _;
fn e378() { use driftless_protocol::planner::Misfit as E; |e| match e { E::Memory{..} | E::Disk{..} | E::Line{..} | E::Slot{..} => () }; }
use driftless_protocol::planner::Memory as _;
fn s379() { use driftless_protocol::planner::Memory as E; |e| { let E { held:_, passing:_ } = e; }; }
use driftless_protocol::planner::ByRole as _;
use driftless_protocol::session::Status as _;
fn s381() { use driftless_protocol::session::Status as E; |e| { let E { height:_, head:_, digest:_, tokens:_, members:_, member:_, voter:_, invites:_, seats:_, all_needed:_, step:_, waiting:_, halted:_, barred:_ } = e; }; }
use driftless_compute::sample::Sampling as _;
fn s382() { use driftless_compute::sample::Sampling as E; |e| { let E { temperature:_, top_k:_, seed:_ } = e; }; }
use driftless_compute::sample::generate as _;
use driftless_compute::TINY_SHAKESPEARE as _;
use driftless_tables::texts::ChatWriter as _;
use driftless_presets::external::METHOD as _;
use driftless_presets::external::preset as _;
use driftless_network::blobs::BindError as _;
use driftless_network::blobs::BlobEvent as _;
use driftless_network::blobs::DataPlane as _;
use driftless_network::blobs::PushError as _;
use driftless_network::blobs::BlobStore as _;
use driftless_network::control::Belongs as _;
use driftless_network::control::Verdict as _;
use driftless_network::control::Control as _;
use driftless_network::control::Dropped as _;
use driftless_network::control::peer_of as _;
use driftless_network::control::Traffic as _;
use driftless::cli::report::ParentState as _;
fn s399() { use driftless::cli::report::ParentState as E; |e| { let E { session:_, height:_, digest:_, tokens:_ } = e; }; }
use driftless::cli::report::waiting_for as _;
use driftless::cli::report::ending_word as _;
use driftless::cli::error::CommandError as _;
fn e402() { use driftless::cli::error::CommandError as E; |e| match e { E::Usage{..} | E::Config{..} | E::Node{..} | E::Store{..} | E::Offline{..} | E::Ask{..} | E::Terms{..} | E::Succession{..} | E::Invitation{..} | E::Engine{..} | E::Data{..} | E::Table{..} | E::HuggingFace{..} | E::Bench{..} | E::File{..} | E::Failed{..} => () }; }
use driftless::engine::quality::Quality as _;
fn e403() { use driftless::engine::quality::Quality as E; |e| match e { E::Classes{..} | E::Values{..} => () }; }
use driftless::engine::quality::Classes as _;
fn s404() { use driftless::engine::quality::Classes as E; |e| { let E { accuracy:_, balanced_accuracy:_, auc:_, classes:_, confusion:_ } = e; }; }
use driftless::engine::EngineSetupError as _;
fn e405() { use driftless::engine::EngineSetupError as E; |e| match e { E::Data{..} | E::Engine{..} | E::Shape{..} | E::Memory{..} | E::Base{..} | E::Mismatch{..} | E::Samples{..} => () }; }
use driftless::founding::tables::Wanted as _;
use driftless::founding::tuning::EPOCHS as _;
use driftless::founding::tuning::METHOD as _;
use driftless::founding::tuning::preset as _;
use driftless::session::node::NodeError as _;
fn e410() { use driftless::session::node::NodeError as E; |e| match e { E::Store{..} | E::Blobs{..} | E::Control{..} | E::Data{..} | E::Privacy{..} | E::Manifest{..} | E::Engine{..} | E::Layout{..} | E::Driver{..} | E::Thread{..} | E::Crashed{..} | E::Genesis{..} | E::Uncertified{..} | E::Imported{..} | E::Inherited{..} | E::WrongFile{..} | E::FileCount{..} | E::Table{..} | E::Moved{..} | E::PrivateData{..} | E::MissingData{..} | E::Unreachable{..} | E::Fetch{..} | E::OutOfReach{..} | E::NotClosed{..} | E::NotInviting{..} | E::NotFounder{..} | E::Committee{..} | E::Script{..} | E::ExternalData{..} => () }; }
use driftless::store::held_out::Figures as _;
fn s411() { use driftless::store::held_out::Figures as E; |e| { let E { height:_, loss:_, accuracy:_ } = e; }; }
use driftless_sim::checkers::SignedOnce as _;
use driftless_sim::table::chaos::REPAIR as _;
use driftless_sim::table::digits::PEERS as _;
use driftless_sim::table::digits::STEPS as _;
use driftless_sim::table::ef21::ALLOWED as _;
use driftless_sim::table::fedhyper::Row as _;
use driftless_sim::table::learning::Row as _;
fn s418() { use driftless_sim::table::learning::Row as E; |e| { let E { name:_, kind:_, reference:_ } = e; }; }
use driftless_sim::table::methods::Kind as _;
fn e419() { use driftless_sim::table::methods::Kind as E; |e| match e { E::Synchronous{..} | E::Session{..} | E::MuLoCoInner{..} => () }; }
use driftless_sim::table::methods::ROWS as _;
use driftless_sim::table::one_byte::Row as _;
use driftless_sim::table::runs::Outcome as _;
fn s422() { use driftless_sim::table::runs::Outcome as E; |e| { let E { loss:_, accuracy:_, tokens:_, contributions:_, bytes:_ } = e; }; }
use driftless_sim::table::runs::session as _;
use driftless_sim::table::traffic::ROWS as _;
use driftless_protocol::method::co2::Co2 as _;
use driftless_protocol::method::Unstable as _;
use driftless_protocol::method::Residual as _;
use driftless_protocol::method::TernLoCo as _;
fn s428() { use driftless_protocol::method::TernLoCo as E; |e| { let E { fragments:_, period:_, eta:_, gamma:_, beta:_, codec:_, overrun:_ } = e; }; }
use driftless_protocol::model::Placement as _;
fn e429() { use driftless_protocol::model::Placement as E; |e| match e { E::Block{..} | E::Split{..} | E::Last{..} => () }; }
use driftless_protocol::planner::Nearest as _;
fn e430() { use driftless_protocol::planner::Nearest as E; |e| match e { E::Method{..} | E::Contributors{..} | E::Model{..} => () }; }
use driftless_protocol::planner::misfits as _;
use driftless_protocol::planner::nearest as _;
use driftless_protocol::session::Absence as _;
fn s433() { use driftless_protocol::session::Absence as E; |e| { let E { away:_, voters:_, needed:_ } = e; }; }
use driftless_protocol::session::Options as _;
fn s434() { use driftless_protocol::session::Options as E; |e| { let E { contribute:_, stand:_, invited:_, ticket:_, keep_history:_, checkpoint_every:_, writes_per_day:_ } = e; }; }
use driftless_protocol::session::Session as _;
use driftless_compute::sample::Generator as _;
use driftless_platform::allow_many_files as _;
use driftless_network::bandwidth::Bucket as _;
use driftless_network::blobs::FetchError as _;
use driftless_network::blobs::StoreError as _;
use driftless_network::control::GossipId as _;
use driftless_network::control::relay_of as _;
use driftless_network::control::to_relay as _;
use driftless_network::directory::Listed as _;
use driftless_network::disk_use::DiskUse as _;
use driftless::founding::terms::Founding as _;
fn s446() { use driftless::founding::terms::Founding as E; |e| { let E { manifest:_, files:_ } = e; }; }
use driftless::founding::terms::complete as _;
use driftless::founding::terms::found_on as _;
use driftless::session::node::EVERYWHERE as _;
use driftless_sim::checkers::CountedOnce as _;
use driftless_sim::federated::race::Race as _;
fn s451() { use driftless_sim::federated::race::Race as E; |e| { let E { scheduler:_, parts:_, speeds:_, least_steps:_, rate:_, hyper:_ } = e; }; }
use driftless_sim::table::chaos::Outcome as _;
fn s452() { use driftless_sim::table::chaos::Outcome as E; |e| { let E { tokens:_, heights:_, crashes:_, trace:_ } = e; }; }
use driftless_sim::table::federated::Row as _;
fn s453() { use driftless_sim::table::federated::Row as E; |e| { let E { name:_, parts:_, speeds:_, ratios:_, accuracies:_ } = e; }; }
use driftless_sim::table::fedhyper::Kind as _;
fn e454() { use driftless_sim::table::fedhyper::Kind as E; |e| match e { E::Rounds{..} | E::Compass{..} => () }; }
use driftless_sim::table::fedhyper::ROWS as _;
use driftless_sim::table::learning::Kind as _;
fn e456() { use driftless_sim::table::learning::Kind as E; |e| match e { E::OneEngine{..} | E::Streaming{..} => () }; }
use driftless_sim::table::learning::ROWS as _;
use driftless_sim::table::methods::PEERS as _;
use driftless_sim::table::methods::Outer as _;
use driftless_sim::table::one_byte::ROWS as _;
use driftless_protocol::method::Aggregate as _;
fn s461() { use driftless_protocol::method::Aggregate as E; |e| { let E { norms:_, weights:_ } = e; }; }
use driftless_protocol::model::LlamaShape as _;
fn s462() { use driftless_protocol::model::LlamaShape as E; |e| { let E { layers:_, heads:_, kv_heads:_, width:_, hidden:_, context:_, vocabulary:_, theta:_, epsilon:_, tied:_ } = e; }; }
use driftless_protocol::model::DenseShape as _;
fn s463() { use driftless_protocol::model::DenseShape as E; |e| { let E { inputs:_, hidden:_, layers:_, outputs:_ } = e; }; }
use driftless_protocol::model::ModelError as _;
fn e464() { use driftless_protocol::model::ModelError as E; |e| match e { E::Bound{..} | E::Heads{..} | E::RotaryHeads{..} | E::SharedHeads{..} | E::OddHeads{..} | E::NotAboveZero{..} | E::Negative{..} | E::Unknown{..} => () }; }
use driftless_protocol::planner::MEASURED as _;
use driftless_protocol::session::Obstacle as _;
fn e466() { use driftless_protocol::session::Obstacle as E; |e| match e { E::Listening{..} | E::Voters{..} | E::OutOfReach{..} | E::Behind{..} | E::Follows{..} | E::Uninvited{..} | E::Convicted{..} | E::Twin{..} | E::Admission{..} | E::Beginning{..} | E::Draw{..} | E::Lease{..} | E::Leaving{..} | E::Plain{..} => () }; }
use driftless_compute::bench::BenchReport as _;
fn s467() { use driftless_compute::bench::BenchReport as E; |e| { let E { tokens_per_second:_, tokens_per_cpu_second:_, ceiling_share:_, ceiling_share_cpu:_, ceiling_gflops:_, threads:_, losses:_ } = e; }; }
use driftless_presets::defaults::clip_for as _;
use driftless_presets::presets::Overrides as _;
fn s469() { use driftless_presets::presets::Overrides as E; |e| { let E { method:_, period:_, codec:_, strict:_, learning_rate:_, batch:_, budget_tokens:_, gamma:_, members:_, proximal:_, combine:_ } = e; }; }
use driftless_presets::presets::preset_of as _;
use driftless_presets::step_size::of_data as _;
use driftless_presets::step_size::of_rows as _;
use driftless_presets::tuning::set_period as _;
use driftless_platform::machine::cpu_time as _;
use driftless_network::bandwidth::Limiter as _;
use driftless_network::blobs::outboard_of as _;
use driftless_network::blobs::SourceError as _;
use driftless_network::blobs::group_count as _;
use driftless_network::control::SendError as _;
use driftless_network::control::PeerRates as _;
use driftless::engine::quality::likeliest as _;
use driftless::founding::terms::Overrides as _;
use driftless::founding::terms::list_data as _;
use driftless::founding::terms::preset_of as _;
use driftless::founding::terms::draw_seed as _;
use driftless::founding::texts::tokenizer as _;
use driftless::session::node::NodeOptions as _;
fn s487() { use driftless::session::node::NodeOptions as E; |e| { let E { dir:_, listen:_, advertise:_ } = e; }; }
use driftless_sim::federated::race::STEPS as _;
use driftless_sim::table::chaos::FAILURES as _;
use driftless_sim::table::chaos::REQUIRED as _;
use driftless_sim::table::digits::ALLOWED as _;
use driftless_sim::table::digits::PERIODS as _;
use driftless_sim::table::federated::ROWS as _;
use driftless_sim::table::fedhyper::holds as _;
use driftless_sim::table::learning::Terms as _;
fn s495() { use driftless_sim::table::learning::Terms as E; |e| { let E { tokens:_, warm_up:_ } = e; }; }
use driftless_sim::table::methods::TOKENS as _;
use driftless_protocol::basics::rate::Rate as _;
use driftless_protocol::basics::slot::Slot as _;
fn s498() { use driftless_protocol::basics::slot::Slot as E; |e| { let E { stream:_, ordinal:_ } = e; }; }
use driftless_protocol::basics::time::Time as _;
use driftless_protocol::basics::time::Span as _;
use driftless_protocol::basics::wire::Tail as _;
use driftless_protocol::method::ef21::Ef21 as _;
use driftless_protocol::method::ef21::mean as _;
use driftless_protocol::method::norm::norm as _;
use driftless_protocol::method::FedCompass as _;
fn s505() { use driftless_protocol::method::FedCompass as E; |e| { let E { most_steps:_, least_steps:_, momentum:_, latest:_, alpha:_, staleness:_, codec:_ } = e; }; }
use driftless_protocol::method::MethodName as _;
fn e506() { use driftless_protocol::method::MethodName as E; |e| match e { E::StreamingDiLoCo{..} | E::SparseLoCo{..} | E::MuLoCo{..} | E::Co2{..} | E::Spsa{..} | E::Fzoo{..} | E::Ef21{..} | E::FedCompass{..} | E::FedAvg{..} | E::TernLoCo{..} | E::TernLoCoThin{..} => () }; }
use driftless_protocol::method::SparseLoCo as _;
fn s507() { use driftless_protocol::method::SparseLoCo as E; |e| { let E { period:_, eta:_, beta:_, codec:_ } = e; }; }
use driftless_protocol::model::RopeScaling as _;
fn e508() { use driftless_protocol::model::RopeScaling as E; |e| match e { E::Linear{..} | E::Llama3{..} | E::Partial{..} | E::Yarn{..} | E::LongRope{..} => () }; }
use driftless_protocol::planner::recommend as _;
use driftless_protocol::planner::ON_A_LINE as _;
use driftless_compute::huggingface::export as _;
use driftless_compute::huggingface::import as _;
use driftless_compute::sample::SampleError as _;
fn e513() { use driftless_compute::sample::SampleError as E; |e| match e { E::Temperature{..} | E::TopK{..} | E::EmptyPrompt{..} | E::Engine{..} => () }; }
use driftless_compute::MAX_TOKENIZER_BYTES as _;
use driftless_presets::crowd::set_training as _;
use driftless_presets::defaults::rules_for as _;
use driftless_presets::presets::preset_for as _;
use driftless_platform::machine::free_disk as _;
use driftless_platform::machine::LoadMeter as _;
use driftless_network::control::is_relayed as _;
use driftless_network::directory::to_bytes as _;
use driftless_network::disk_use::DiskMeter as _;
use driftless::founding::terms::TermsError as _;
use driftless::founding::terms::found_with as _;
use driftless::founding::terms::preset_for as _;
use driftless::session::node::SessionEvent as _;
fn s526() { use driftless::session::node::SessionEvent as E; |e| { let E { event:_, bytes_sent:_, bytes_received:_, disk_use:_, at:_, wait:_ } = e; }; }
use driftless::session::node::SessionFiles as _;
fn s527() { use driftless::session::node::SessionFiles as E; |e| { let E { data:_, tokenizer:_, pages:_, companions:_, base:_ } = e; }; }
use driftless::session::node::JoinProgress as _;
fn e528() { use driftless::session::node::JoinProgress as E; |e| match e { E::Manifest{..} | E::Fetching{..} | E::Arrived{..} | E::FewRows{..} | E::OnlyFollows{..} => () }; }
use driftless::succession::SuccessionError as _;
fn e529() { use driftless::succession::SuccessionError as E; |e| match e { E::Offline{..} | E::Damaged{..} | E::Nothing{..} | E::OtherModel{..} | E::OtherData{..} | E::OtherTokenizer{..} | E::Over{..} | E::TooSoon{..} | E::SessionConfig{..} | E::Manifest{..} => () }; }
use driftless_sim::federated::race::Speeds as _;
fn e530() { use driftless_sim::federated::race::Speeds as E; |e| match e { E::Equal{..} | E::Normal{..} | E::Slow{..} | E::Exponential{..} => () }; }
use driftless_sim::federated::race::Course as _;
fn s531() { use driftless_sim::federated::race::Course as E; |e| { let E { points:_, alpha:_ } = e; }; }
use driftless_sim::federated::trace::Trace as _;
use driftless_sim::scenario::ScenarioError as _;
fn e533() { use driftless_sim::scenario::ScenarioError as E; |e| match e { E::File{..} | E::Toml{..} | E::Value{..} => () }; }
use driftless_sim::table::digits::Expected as _;
fn e534() { use driftless_sim::table::digits::Expected as E; |e| match e { E::Near{..} | E::Below{..} => () }; }
use driftless_sim::table::learning::TOKENS as _;
use driftless_sim::table::methods::ALLOWED as _;
use driftless_sim::table::one_byte::PASSES as _;
use driftless_sim::table::runs::one_engine as _;
use driftless_sim::table::utilization::Row as _;
fn s539() { use driftless_sim::table::utilization::Row as E; |e| { let E { size:_, exchange:_, paper:_ } = e; }; }
use driftless_protocol::agreed::block::Step as _;
fn e540() { use driftless_protocol::agreed::block::Step as E; |e| match e { E::Prevote{..} | E::Precommit{..} => () }; }
use driftless_protocol::agreed::block::Vote as _;
fn s541() { use driftless_protocol::agreed::block::Vote as E; |e| { let E { height:_, attempt:_, step:_, block:_ } = e; }; }
use driftless_protocol::agreed::block::Role as _;
fn e542() { use driftless_protocol::agreed::block::Role as E; |e| match e { E::Follow{..} | E::Contribute{..} | E::Vote{..} | E::Invite{..} => () }; }
use driftless_protocol::agreed::block::Slot as _;
use driftless_protocol::agreed::block::Work as _;
fn s544() { use driftless_protocol::agreed::block::Work as E; |e| { let E { steps:_, tokens:_, samples:_, speed:_ } = e; }; }
use driftless_protocol::agreed::block::Join as _;
fn s545() { use driftless_protocol::agreed::block::Join as E; |e| { let E { height:_, admittance:_ } = e; }; }
use driftless_protocol::agreed::block::Roll as _;
fn s546() { use driftless_protocol::agreed::block::Roll as E; |e| { let E { height:_, present:_ } = e; }; }
use driftless_protocol::agreed::block::Item as _;
fn e547() { use driftless_protocol::agreed::block::Item as E; |e| match e { E::Close{..} | E::Join{..} | E::Leave{..} | E::Convict{..} | E::Stand{..} | E::Roll{..} | E::Seats{..} | E::Reset{..} | E::Arrive{..} | E::Clock{..} | E::Merge{..} | E::Gather{..} | E::Unmask{..} | E::Roster{..} | E::Result{..} | E::Declare{..} | E::Change{..} => () }; }
use driftless_protocol::agreed::state::Page as _;
use driftless_protocol::method::codec::TopK as _;
fn s549() { use driftless_protocol::method::codec::TopK as E; |e| { let E { keep:_, of:_, whole:_, statistical:_ } = e; }; }
use driftless_protocol::method::ef21::learn as _;
use driftless_protocol::method::MethodError as _;
fn e551() { use driftless_protocol::method::MethodError as E; |e| match e { E::Codec{..} | E::Log{..} | E::Norm{..} | E::Tokens{..} => () }; }
use driftless_protocol::method::EncodedMean as _;
fn s552() { use driftless_protocol::method::EncodedMean as E; |e| { let E { codec:_, pieces:_ } = e; }; }
use driftless_protocol::model::DecoderShape as _;
fn s553() { use driftless_protocol::model::DecoderShape as E; |e| { let E { layers:_, heads:_, kv_heads:_, head_width:_, width:_, hidden:_, context:_, vocabulary:_, rope:_, epsilon:_, tied:_, biases:_, head_norms:_, sliding:_ } = e; }; }
use driftless_protocol::session::event::Bar as _;
fn s554() { use driftless_protocol::session::event::Bar as E; |e| { let E { key:_, reason:_, lifted:_ } = e; }; }
use driftless_protocol::session::Priorities as _;
use driftless_presets::defaults::method_for as _;
use driftless_network::bandwidth::RateError as _;
use driftless_network::blobs::OUTBOARD_FROM as _;
use driftless_network::blobs::IdentityError as _;
use driftless_network::control::DialFailure as _;
use driftless_network::control::ReplyHandle as _;
use driftless_network::directory::DIRECTORY as _;
use driftless::engine::predictor::Predictor as _;
use driftless::founding::presets::Overrides as _;
use driftless::founding::presets::preset_of as _;
use driftless::founding::step_size::of_data as _;
use driftless::founding::step_size::of_rows as _;
use driftless::founding::terms::MOST_TOKENS as _;
use driftless::founding::tuning::set_period as _;
use driftless::session::driver::DriverError as _;
fn e570() { use driftless::session::driver::DriverError as E; |e| match e { E::Store{..} | E::OtherChain{..} | E::Compute{..} => () }; }
use driftless::session::node::SessionStatus as _;
fn s571() { use driftless::session::node::SessionStatus as E; |e| { let E { session:_, name:_, status:_, loss:_, steps_per_second:_, tokens_per_second:_, bytes_sent:_, bytes_received:_, disk_use:_, connected:_, wait:_, warning:_, disk:_, ended:_ } = e; }; }
use driftless::session::node::FoundingFiles as _;
use driftless::session::node::genesis_state as _;
use driftless::session::node::SessionHandle as _;
use driftless_sim::federated::digits::Parts as _;
fn e575() { use driftless_sim::federated::digits::Parts as E; |e| match e { E::Classes{..} | E::Dirichlet{..} => () }; }
use driftless_sim::federated::digits::Steps as _;
fn e576() { use driftless_sim::federated::digits::Steps as E; |e| match e { E::Constant{..} | E::Own{..} => () }; }
use driftless_sim::table::federated::OTHERS as _;
use driftless_sim::table::utilization::Size as _;
fn s578() { use driftless_sim::table::utilization::Size as E; |e| { let E { name:_, parameters:_, layers:_, step:_ } = e; }; }
use driftless_sim::table::utilization::Bits as _;
fn s579() { use driftless_sim::table::utilization::Bits as E; |e| { let E { full:_, few:_ } = e; }; }
use driftless_sim::table::utilization::ROWS as _;
use driftless_sim::table::utilization::Cell as _;
fn s581() { use driftless_sim::table::utilization::Cell as E; |e| { let E { paper:_, ours:_, distance:_ } = e; }; }
use driftless_protocol::agreed::block::Grant as _;
fn s582() { use driftless_protocol::agreed::block::Grant as E; |e| { let E { guest:_, role:_ } = e; }; }
use driftless_protocol::agreed::block::Guest as _;
fn e583() { use driftless_protocol::agreed::block::Guest as E; |e| match e { E::Anybody{..} | E::One{..} | E::Key{..} => () }; }
use driftless_protocol::agreed::block::Leave as _;
fn s584() { use driftless_protocol::agreed::block::Leave as E; |e| { let E { height:_ } = e; }; }
use driftless_protocol::agreed::block::Stand as _;
fn s585() { use driftless_protocol::agreed::block::Stand as E; |e| { let E { height:_, stands:_ } = e; }; }
use driftless_protocol::agreed::block::Reset as _;
fn s586() { use driftless_protocol::agreed::block::Reset as E; |e| { let E { generation:_, height:_, parent:_, seats:_ } = e; }; }
use driftless_protocol::agreed::block::Block as _;
fn s587() { use driftless_protocol::agreed::block::Block as E; |e| { let E { height:_, generation:_, parent:_, items:_, digest:_ } = e; }; }
use driftless_protocol::agreed::limits::BLOB as _;
use driftless_protocol::agreed::state::Array as _;
use driftless_protocol::agreed::state::State as _;
fn s590() { use driftless_protocol::agreed::state::State as E; |e| { let E { control:_, arrays:_, estimates:_ } = e; }; }
use driftless_protocol::agreed::state::Shape as _;
fn s591() { use driftless_protocol::agreed::state::Shape as E; |e| { let E { arrays:_, lengths:_, estimates:_ } = e; }; }
use driftless_protocol::basics::wire::encode as _;
use driftless_protocol::basics::wire::decode as _;
use driftless_protocol::method::codec::RandK as _;
fn s594() { use driftless_protocol::method::codec::RandK as E; |e| { let E { keep:_, of:_ } = e; }; }
use driftless_protocol::method::codec::BLOCK as _;
use driftless_protocol::method::codec::Codec as _;
fn e596() { use driftless_protocol::method::codec::Codec as E; |e| match e { E::F32{..} | E::E3M0{..} | E::Uniform{..} | E::Statistical{..} | E::Sign{..} | E::TopK{..} | E::RandK{..} | E::Masked{..} | E::Ternary{..} => () }; }
use driftless_protocol::method::ef21::encode as _;
use driftless_protocol::method::Contribution as _;
fn s598() { use driftless_protocol::method::Contribution as E; |e| { let E { bytes:_, tokens:_, missed:_ } = e; }; }
use driftless_protocol::method::SyncSchedule as _;
fn s599() { use driftless_protocol::method::SyncSchedule as E; |e| { let E { first:_, stagger:_, period:_ } = e; }; }
use driftless_protocol::model::layout::Piece as _;
fn s600() { use driftless_protocol::model::layout::Piece as E; |e| { let E { tensor:_, range:_ } = e; }; }
use driftless_protocol::model::ExternalShape as _;
fn s601() { use driftless_protocol::model::ExternalShape as E; |e| { let E { parameters:_, creator_group_size:_ } = e; }; }
use driftless_protocol::model::LanguageShape as _;
fn s602() { use driftless_protocol::model::LanguageShape as E; |e| { let E { family:_, window:_, adapters:_ } = e; }; }
use driftless_protocol::model::LogisticShape as _;
fn s603() { use driftless_protocol::model::LogisticShape as E; |e| { let E { inputs:_, regularization:_ } = e; }; }
use driftless_compute::huggingface::Imported as _;
fn s604() { use driftless_compute::huggingface::Imported as E; |e| { let E { shape:_, parameters:_, tokenizer:_ } = e; }; }
use driftless_compute::lower_thread_priority as _;
use driftless_presets::defaults::MOST_TOKENS as _;
use driftless_presets::defaults::combine_for as _;
use driftless_presets::tables::are_described as _;
use driftless_platform::machine::free_memory as _;
use driftless_network::control::ControlError as _;
use driftless_network::control::RequestError as _;
use driftless_network::control::ControlEvent as _;
use driftless_network::directory::from_bytes as _;
use driftless::founding::presets::preset_for as _;
use driftless::founding::terms::deadline_for as _;
use driftless::founding::terms::engine_shape as _;
use driftless::session::driver::SessionEvent as _;
use driftless::session::node::SessionControl as _;
use driftless::session::node::SessionOptions as _;
fn s619() { use driftless::session::node::SessionOptions as E; |e| { let E { contribute:_, stand:_, invited:_, ticket:_, keep_history:_, checkpoint_every:_, writes_per_day:_, peers:_, compute:_, caps:_ } = e; }; }
use driftless::succession::SuccessionOptions as _;
use driftless_sim::federated::digits::Digits as _;
use driftless_sim::table::learning::REQUIRED as _;
use driftless_protocol::agreed::archive::Kind as _;
fn e623() { use driftless_protocol::agreed::archive::Kind as E; |e| match e { E::Chain{..} | E::Snapshot{..} | E::Checkpoint{..} | E::Offer{..} | E::Seats{..} | E::Reset{..} => () }; }
use driftless_protocol::agreed::block::Defect as _;
use driftless_protocol::agreed::block::Height as _;
use driftless_protocol::agreed::block::Merged as _;
fn s626() { use driftless_protocol::agreed::block::Merged as E; |e| { let E { member:_, number:_, base:_, steps:_, rate:_, payload:_ } = e; }; }
use driftless_protocol::agreed::limits::BLOCK as _;
use driftless_protocol::agreed::limits::REPLY as _;
use driftless_protocol::agreed::limits::JOINS as _;
use driftless_protocol::agreed::limits::ITEMS as _;
use driftless_protocol::agreed::limits::PEERS as _;
use driftless_protocol::method::co2::Unstable as _;
use driftless_protocol::method::masking::MOST as _;
use driftless_protocol::method::masking::Mask as _;
use driftless_protocol::method::masking::mean as _;
use driftless_protocol::method::one_byte::Log as _;
use driftless_protocol::method::UnknownMethod as _;
use driftless_protocol::model::layout::Layout as _;
use driftless_protocol::model::TokenRowsShape as _;
use driftless_protocol::session::event::Input as _;
fn e640() { use driftless_protocol::session::event::Input as E; |e| match e { E::Message{..} | E::Connected{..} | E::Disconnected{..} | E::Restarted{..} | E::BlobStored{..} | E::BlobFailed{..} | E::Pushed{..} | E::WorkDone{..} | E::Candidate{..} | E::Assembled{..} | E::StateDamaged{..} | E::Reloaded{..} | E::Command{..} | E::Reseat{..} | E::Revoke{..} | E::Computed{..} | E::TrainerAttached{..} | E::TrainerDetached{..} | E::Change{..} => () }; }
use driftless_protocol::session::event::Event as _;
fn e641() { use driftless_protocol::session::event::Event as E; |e| match e { E::Joined{..} | E::Removed{..} | E::Trained{..} | E::Announced{..} | E::Block{..} | E::Revoked{..} | E::Evaluated{..} | E::HeldOut{..} | E::Seats{..} | E::Reset{..} | E::Waiting{..} | E::Warning{..} | E::Validated{..} | E::AddsNoise{..} | E::CatchingUp{..} | E::Changed{..} => () }; }
use driftless_protocol::session::LONGEST_WAIT as _;
use driftless_compute::huggingface::Precision as _;
fn e643() { use driftless_compute::huggingface::Precision as E; |e| match e { E::F32{..} | E::Bf16{..} => () }; }
use driftless_presets::defaults::deadline_for as _;
use driftless_presets::parameters::from_state as _;
use driftless_platform::machine::total_memory as _;
use driftless_network::control::ControlConfig as _;
use driftless::session::driver::SessionStatus as _;
use driftless_sim::federated::digits::CLIENTS as _;
use driftless_sim::table::traffic::PARAMETERS as _;
use driftless_sim::table::utilization::POINTS as _;
use driftless_protocol::agreed::archive::parse as _;
use driftless_protocol::agreed::block::Finding as _;
fn s653() { use driftless_protocol::agreed::block::Finding as E; |e| { let E { member:_, slot:_, defect:_ } = e; }; }
use driftless_protocol::agreed::block::Payload as _;
fn e654() { use driftless_protocol::agreed::block::Payload as E; |e| match e { E::Blob{..} | E::Inline{..} | E::Masked{..} => () }; }
use driftless_protocol::agreed::block::Attempt as _;
use driftless_protocol::agreed::block::Counted as _;
fn s656() { use driftless_protocol::agreed::block::Counted as E; |e| { let E { member:_, payload:_, work:_, signature:_ } = e; }; }
use driftless_protocol::agreed::block::Closing as _;
fn s657() { use driftless_protocol::agreed::block::Closing as E; |e| { let E { slot:_, counted:_ } = e; }; }
use driftless_protocol::agreed::block::Seating as _;
fn s658() { use driftless_protocol::agreed::block::Seating as E; |e| { let E { seats:_, before:_ } = e; }; }
use driftless_protocol::agreed::block::Arrival as _;
fn s659() { use driftless_protocol::agreed::block::Arrival as E; |e| { let E { at:_, update:_ } = e; }; }
use driftless_protocol::agreed::block::HeldOut as _;
fn s660() { use driftless_protocol::agreed::block::HeldOut as E; |e| { let E { height:_, loss:_, accuracy:_ } = e; }; }
use driftless_protocol::agreed::circle::Circle as _;
fn s661() { use driftless_protocol::agreed::circle::Circle as E; |e| { let E { out:_ } = e; }; }
use driftless_protocol::agreed::circle::Cipher as _;
use driftless_protocol::agreed::limits::INLINE as _;
use driftless_protocol::agreed::manifest::Data as _;
fn e664() { use driftless_protocol::agreed::manifest::Data as E; |e| match e { E::Public{..} | E::Private{..} | E::Table{..} | E::Indexed{..} | E::Sites{..} => () }; }
use driftless_protocol::agreed::manifest::Held as _;
fn e665() { use driftless_protocol::agreed::manifest::Held as E; |e| match e { E::ByAll{..} | E::ByEach{..} => () }; }
use driftless_protocol::agreed::manifest::Bins as _;
fn s666() { use driftless_protocol::agreed::manifest::Bins as E; |e| { let E { middle:_, spread:_, edges:_, date:_ } = e; }; }
use driftless_protocol::agreed::manifest::Gaps as _;
fn e667() { use driftless_protocol::agreed::manifest::Gaps as E; |e| match e { E::Refused{..} | E::Filled{..} | E::Dropped{..} => () }; }
use driftless_protocol::agreed::manifest::Kind as _;
fn e668() { use driftless_protocol::agreed::manifest::Kind as E; |e| match e { E::Number{..} | E::Date{..} | E::Category{..} | E::Group{..} | E::Ignored{..} | E::Binned{..} => () }; }
use driftless_protocol::agreed::manifest::Rows as _;
fn e669() { use driftless_protocol::agreed::manifest::Rows as E; |e| match e { E::Shared{..} | E::Houses{..} | E::Sheet{..} => () }; }
use driftless_protocol::basics::quantity::size as _;
use driftless_protocol::basics::quantity::span as _;
use driftless_protocol::method::codec::Ternary as _;
fn s672() { use driftless_protocol::method::codec::Ternary as E; |e| { let E { bytes:_ } = e; }; }
use driftless_protocol::method::ef21::momentum as _;
use driftless_protocol::method::fedhyper::rate as _;
use driftless_protocol::method::fedhyper::Rate as _;
use driftless_protocol::method::masking::Round as _;
fn s676() { use driftless_protocol::method::masking::Round as E; |e| { let E { session:_, slot:_ } = e; }; }
use driftless_protocol::method::OuterOptimizer as _;
fn e677() { use driftless_protocol::method::OuterOptimizer as E; |e| match e { E::Nesterov{..} | E::Descent{..} => () }; }
use driftless_protocol::method::UnknownCombine as _;
use driftless_protocol::planner::measured_loss as _;
use driftless_protocol::planner::Circumstances as _;
fn s680() { use driftless_protocol::planner::Circumstances as E; |e| { let E { peers:_, lines:_, latency:_, steps_per_second:_, threads:_, tokens:_, writes_per_day:_ } = e; }; }
use driftless_protocol::session::event::Output as _;
fn e681() { use driftless_protocol::session::event::Output as E; |e| match e { E::Persist{..} | E::Send{..} | E::Publish{..} | E::Fetch{..} | E::Push{..} | E::Evaluate{..} | E::Assemble{..} | E::Retain{..} | E::Reload{..} | E::Work{..} | E::Cancel{..} | E::Forget{..} | E::Event{..} | E::Finished{..} => () }; }
use driftless_protocol::session::event::Record as _;
fn e682() { use driftless_protocol::session::event::Record as E; |e| match e { E::Blob{..} | E::Signed{..} | E::Wal{..} | E::Block{..} | E::Snapshot{..} | E::Seatings{..} | E::Offer{..} | E::Checkpoint{..} | E::Bar{..} | E::Reset{..} => () }; }
use driftless_protocol::session::event::Ending as _;
fn e683() { use driftless_protocol::session::event::Ending as E; |e| match e { E::Complete{..} | E::Left{..} | E::Stopped{..} => () }; }
use driftless_compute::huggingface::Companions as _;
use driftless_compute::huggingface::read_shape as _;
use driftless_compute::gpu_bench::KernelReport as _;
fn s686() { use driftless_compute::gpu_bench::KernelReport as E; |e| { let E { count:_, seconds:_, gflops:_ } = e; }; }
use driftless_platform::machine::is_on_battery as _;
use driftless::founding::tables::are_described as _;
use driftless_sim::federated::digits::share_of as _;
use driftless_sim::federated::race::Schedulers as _;
fn e690() { use driftless_sim::federated::race::Schedulers as E; |e| match e { E::FedCompass{..} | E::FedAvg{..} | E::FedAsync{..} | E::FedBuff{..} => () }; }
use driftless_sim::search::GeneratedSimulation as _;
use driftless_sim::table::utilization::TARGETS as _;
use driftless_protocol::agreed::archive::header as _;
use driftless_protocol::agreed::archive::HEADER as _;
use driftless_protocol::agreed::archive::PREFIX as _;
use driftless_protocol::agreed::archive::Prefix as _;
use driftless_protocol::agreed::archive::encode as _;
use driftless_protocol::agreed::block::Proposal as _;
fn s698() { use driftless_protocol::agreed::block::Proposal as E; |e| { let E { height:_, attempt:_, valid_attempt:_, block:_ } = e; }; }
use driftless_protocol::agreed::block::Presence as _;
fn s699() { use driftless_protocol::agreed::block::Presence as E; |e| { let E { height:_, block:_ } = e; }; }
use driftless_protocol::agreed::block::Evidence as _;
fn e700() { use driftless_protocol::agreed::block::Evidence as E; |e| match e { E::Announcements{..} | E::Votes{..} | E::Proposals{..} | E::Revoked{..} | E::FailedChecks{..} => () }; }
use driftless_protocol::agreed::limits::MESSAGE as _;
use driftless_protocol::agreed::limits::COUNTED as _;
use driftless_protocol::agreed::limits::SAMPLES as _;
use driftless_protocol::agreed::limits::MIRRORS as _;
use driftless_protocol::agreed::manifest::RULES as _;
use driftless_protocol::agreed::manifest::Label as _;
fn s706() { use driftless_protocol::agreed::manifest::Label as E; |e| { let E { name:_, holds:_ } = e; }; }
use driftless_protocol::agreed::manifest::Scale as _;
fn s707() { use driftless_protocol::agreed::manifest::Scale as E; |e| { let E { middle:_, spread:_ } = e; }; }
use driftless_protocol::agreed::manifest::Sites as _;
fn s708() { use driftless_protocol::agreed::manifest::Sites as E; |e| { let E { weight:_, start_with:_ } = e; }; }
use driftless_protocol::basics::identity::Scope as _;
fn s709() { use driftless_protocol::basics::identity::Scope as E; |e| { let E { session:_, generation:_ } = e; }; }
use driftless_protocol::basics::quantity::count as _;
use driftless_protocol::basics::rate::RateError as _;
use driftless_protocol::basics::wire::WireError as _;
fn e712() { use driftless_protocol::basics::wire::WireError as E; |e| match e { E::TooLong{..} | E::Malformed{..} | E::NotCanonical{..} | E::OutOfBounds{..} | E::NeedsUpdate{..} => () }; }
use driftless_protocol::method::aggregate::Clip as _;
use driftless_protocol::method::masking::FEWEST as _;
use driftless_protocol::method::masking::Secret as _;
use driftless_protocol::method::masking::Sealed as _;
fn s716() { use driftless_protocol::method::masking::Sealed as E; |e| { let E { houses:_, secrets:_, parts:_ } = e; }; }
use driftless_protocol::method::masking::Masked as _;
fn s717() { use driftless_protocol::method::masking::Masked as E; |e| { let E { house:_, root:_, sealed:_ } = e; }; }
use driftless_protocol::method::one_byte::Audit as _;
fn s718() { use driftless_protocol::method::one_byte::Audit as E; |e| { let E { member:_, step:_, listed:_, found:_ } = e; }; }
use driftless_protocol::method::robust::Combine as _;
use driftless_protocol::method::StreamingDiLoCo as _;
fn s720() { use driftless_protocol::method::StreamingDiLoCo as E; |e| { let E { fragments:_, period:_, tau:_, alpha:_, eta:_, mu:_, codec:_, feedback:_, max_overrun:_ } = e; }; }
use driftless_protocol::model::layout::Fragment as _;
fn s721() { use driftless_protocol::model::layout::Fragment as E; |e| { let E { pieces:_, len:_ } = e; }; }
use driftless_protocol::session::event::Command as _;
fn e722() { use driftless_protocol::session::event::Command as E; |e| match e { E::Pause{..} | E::Resume{..} | E::VoteAgain{..} | E::Finish{..} | E::Leave{..} | E::Stop{..} | E::Stand{..} | E::Reset{..} => () }; }
use driftless_protocol::session::event::Waiting as _;
fn e723() { use driftless_protocol::session::event::Waiting as E; |e| match e { E::No{..} | E::Certificate{..} | E::Turn{..} | E::Paused{..} | E::Stopped{..} | E::Spent{..} | E::Quorum{..} | E::CatchUp{..} | E::Repair{..} | E::Barred{..} => () }; }
use driftless_protocol::session::WRITES_PER_DAY as _;
use driftless_compute::huggingface::family_name as _;
use driftless_compute::huggingface::export_with as _;
use driftless_compute::huggingface::is_exported as _;
use driftless_presets::parameters::to_fragments as _;
use driftless::founding::terms::tokens_of_slots as _;
use driftless::session::node::InvitationOptions as _;
fn s730() { use driftless::session::node::InvitationOptions as E; |e| { let E { key:_, once:_, role:_, until:_ } = e; }; }
use driftless_sim::federated::trace::TraceError as _;
fn e731() { use driftless_sim::federated::trace::TraceError as E; |e| match e { E::Malformed{..} | E::Field{..} => () }; }
use driftless_sim::federated::trace::Difference as _;
fn s732() { use driftless_sim::federated::trace::Difference as E; |e| { let E { events:_, unequal:_, first:_, time:_, model:_ } = e; }; }
use driftless_sim::table::utilization::Exchange as _;
fn e733() { use driftless_sim::table::utilization::Exchange as E; |e| match e { E::DataParallel{..} | E::DiLoCo{..} | E::Streaming{..} | E::Overlapped{..} | E::FewBits{..} => () }; }
use driftless_protocol::agreed::archive::LARGEST as _;
use driftless_protocol::agreed::archive::Segment as _;
fn s735() { use driftless_protocol::agreed::archive::Segment as E; |e| { let E { first:_, after_gap:_, blocks:_, torn:_ } = e; }; }
use driftless_protocol::agreed::block::Unmasking as _;
fn s736() { use driftless_protocol::agreed::block::Unmasking as E; |e| { let E { height:_, parts:_ } = e; }; }
use driftless_protocol::agreed::charter::Charter as _;
use driftless_protocol::agreed::control::Control as _;
use driftless_protocol::agreed::manifest::Origin as _;
fn e739() { use driftless_protocol::agreed::manifest::Origin as E; |e| match e { E::Seed{..} | E::Imported{..} | E::Session{..} | E::Model{..} | E::Extended{..} => () }; }
use driftless_protocol::agreed::manifest::Parent as _;
fn s740() { use driftless_protocol::agreed::manifest::Parent as E; |e| { let E { session:_, height:_, digest:_, control:_, pages:_, position:_, tokens:_, nonce:_ } = e; }; }
use driftless_protocol::agreed::manifest::Preset as _;
fn s741() { use driftless_protocol::agreed::manifest::Preset as E; |e| { let E { model:_, method:_, training:_ } = e; }; }
use driftless_protocol::agreed::manifest::Column as _;
fn s742() { use driftless_protocol::agreed::manifest::Column as E; |e| { let E { name:_, holds:_ } = e; }; }
use driftless_protocol::agreed::manifest::Houses as _;
use driftless_protocol::agreed::manifest::Schema as _;
fn s744() { use driftless_protocol::agreed::manifest::Schema as E; |e| { let E { label:_, gaps:_, columns:_, balanced:_ } = e; }; }
use driftless_protocol::agreed::manifest::Target as _;
fn e745() { use driftless_protocol::agreed::manifest::Target as E; |e| match e { E::Classes{..} | E::Value{..} => () }; }
use driftless_protocol::agreed::manifest::Weight as _;
fn e746() { use driftless_protocol::agreed::manifest::Weight as E; |e| match e { E::Equal{..} | E::Rows{..} => () }; }
use driftless_protocol::agreed::manifest::Pacing as _;
fn e747() { use driftless_protocol::agreed::manifest::Pacing as E; |e| match e { E::Uniform{..} | E::Proportional{..} | E::Decoupled{..} => () }; }
use driftless_protocol::agreed::membership::Pool as _;
fn s748() { use driftless_protocol::agreed::membership::Pool as E; |e| { let E { next:_, returned:_ } = e; }; }
use driftless_protocol::agreed::membership::Draw as _;
fn s749() { use driftless_protocol::agreed::membership::Draw as E; |e| { let E { ordinal:_, members:_ } = e; }; }
use driftless_protocol::agreed::membership::More as _;
fn s750() { use driftless_protocol::agreed::membership::More as E; |e| { let E { gathered:_, may_vote:_, delegates:_, strict:_ } = e; }; }
use driftless_protocol::agreed::state::PageError as _;
fn e751() { use driftless_protocol::agreed::state::PageError as E; |e| match e { E::Length{..} | E::Hash{..} | E::NotFinite{..} | E::Count{..} => () }; }
use driftless_protocol::agreed::transition::Part as _;
fn s752() { use driftless_protocol::agreed::transition::Part as E; |e| { let E { member:_, payload:_, tokens:_, weight:_, missed:_ } = e; }; }
use driftless_protocol::agreed::transition::Plan as _;
fn s753() { use driftless_protocol::agreed::transition::Plan as E; |e| { let E { control:_, aggregations:_, federated:_ } = e; }; }
use driftless_protocol::basics::identity::Domain as _;
fn e754() { use driftless_protocol::basics::identity::Domain as E; |e| match e { E::Manifest{..} | E::Announcement{..} | E::Proposal{..} | E::Vote{..} | E::Join{..} | E::Leave{..} | E::Ticket{..} | E::Admittance{..} | E::Stand{..} | E::Presence{..} | E::Roll{..} | E::Reset{..} | E::Audit{..} | E::TicketWithTerms{..} | E::Revocation{..} | E::Masks{..} | E::Unmasking{..} | E::HeldOut{..} | E::Circle{..} | E::RoundKey{..} | E::Finding{..} | E::GroupTicket{..} | E::DisplayName{..} | E::Declaration{..} | E::Change{..} => () }; }
use driftless_protocol::basics::identity::Signer as _;
use driftless_protocol::basics::identity::Signed as _;
use driftless_protocol::basics::positions::Piece as _;
fn s757() { use driftless_protocol::basics::positions::Piece as E; |e| { let E { start:_, samples:_ } = e; }; }
use driftless_protocol::basics::quantity::budget as _;
use driftless_protocol::basics::wire::HARD_LIMIT as _;
use driftless_protocol::method::aggregate::Rules as _;
use driftless_protocol::method::fedhyper::Signal as _;
fn e761() { use driftless_protocol::method::fedhyper::Signal as E; |e| match e { E::Cosine{..} | E::Product{..} => () }; }
use driftless_protocol::method::masking::recover as _;
use driftless_protocol::method::payload::Payload as _;
use driftless_protocol::session::event::patience as _;
use driftless_protocol::session::event::Snapshot as _;
fn s765() { use driftless_protocol::session::event::Snapshot as E; |e| { let E { block:_, state:_ } = e; }; }
use driftless_compute::huggingface::ChatTemplate as _;
use driftless_compute::huggingface::load_weights as _;
use driftless_compute::huggingface::save_weights as _;
use driftless_compute::gpu_bench::GpuBenchReport as _;
fn s769() { use driftless_compute::gpu_bench::GpuBenchReport as E; |e| { let E { adapter:_, tokens_per_second:_, ceiling_gflops:_, ceiling_share:_, copy_bandwidth:_, dispatch_seconds:_, submit_seconds:_, dispatches:_, allocated:_, kernels:_, losses:_ } = e; }; }
use driftless_sim::table::federated::COMPARED_AT as _;
use driftless_protocol::agreed::archive::is_whole as _;
use driftless_protocol::agreed::block::Admittance as _;
fn s772() { use driftless_protocol::agreed::block::Admittance as E; |e| { let E { ticket:_, word:_, signature:_ } = e; }; }
use driftless_protocol::agreed::block::Revocation as _;
fn s773() { use driftless_protocol::agreed::block::Revocation as E; |e| { let E { key:_ } = e; }; }
use driftless_protocol::agreed::election::Sitting as _;
fn s774() { use driftless_protocol::agreed::election::Sitting as E; |e| { let E { since:_, generation:_, seats:_ } = e; }; }
use driftless_protocol::agreed::limits::ADDRESSES as _;
use driftless_protocol::agreed::membership::Lease as _;
fn s776() { use driftless_protocol::agreed::membership::Lease as E; |e| { let E { start:_, samples:_, granted:_ } = e; }; }
use driftless_protocol::agreed::state::PAGE_BYTES as _;
use driftless_protocol::agreed::transition::check as _;
use driftless_protocol::basics::quantity::span_in as _;
use driftless_protocol::basics::quantity::percent as _;
use driftless_protocol::method::codec::CodecError as _;
fn e781() { use driftless_protocol::method::codec::CodecError as E; |e| match e { E::ValueNotFinite{..} | E::Length{..} | E::PayloadNotFinite{..} | E::Scale{..} | E::Padding{..} | E::Places{..} => () }; }
use driftless_protocol::method::fedcompass::Group as _;
fn s782() { use driftless_protocol::method::fedcompass::Group as E; |e| { let E { number:_, waiting:_, arrived:_, updates:_, expected:_, latest:_, timed_out:_ } = e; }; }
use driftless_protocol::method::fedcompass::Rules as _;
fn s783() { use driftless_protocol::method::fedcompass::Rules as E; |e| { let E { most_steps:_, least_steps:_, momentum:_, latest:_, alpha:_, staleness:_, compat:_ } = e; }; }
use driftless_protocol::method::fedhyper::Follows as _;
fn e784() { use driftless_protocol::method::fedhyper::Follows as E; |e| match e { E::Global{..} | E::ServerLocal{..} | E::ClientLocal{..} | E::GlobalAndClientLocal{..} => () }; }
use driftless_protocol::method::fedhyper::OwnRate as _;
use driftless_protocol::method::one_byte::Opening as _;
fn s786() { use driftless_protocol::method::one_byte::Opening as E; |e| { let E { base:_, ordinal:_, counted:_, budget:_, tokens:_, drawn:_ } = e; }; }
use driftless_protocol::method::one_byte::OneByte as _;
use driftless_protocol::method::MethodNumberError as _;
fn s788() { use driftless_protocol::method::MethodNumberError as E; |e| { let E { field:_, found:_, allowed:_ } = e; }; }
use driftless_protocol::session::event::Recovered as _;
fn s789() { use driftless_protocol::session::event::Recovered as E; |e| { let E { snapshot:_, snapshots:_, offer:_, blocks:_, wal:_, signed:_, checkpoint:_, bar:_, reset:_ } = e; }; }
use driftless_protocol::session::message::Message as _;
fn e790() { use driftless_protocol::session::message::Message as E; |e| match e { E::Announce{..} | E::Propose{..} | E::Vote{..} | E::Block{..} | E::Join{..} | E::Leave{..} | E::Hello{..} | E::Head{..} | E::GetBlocks{..} | E::Blocks{..} | E::GetSnapshot{..} | E::Snapshot{..} | E::GetManifest{..} | E::Manifest{..} | E::GetStatements{..} | E::Statements{..} | E::Presence{..} | E::Stand{..} | E::Reset{..} | E::GetPeers{..} | E::Peers{..} | E::DialBack{..} | E::Samples{..} | E::List{..} | E::Show{..} | E::Refused{..} | E::Revoke{..} | E::Unmask{..} | E::HeldOut{..} | E::Circle{..} | E::RoundKey{..} | E::DropOut{..} | E::Redeemed{..} | E::Pieces{..} | E::Finding{..} | E::GetCredit{..} | E::Credit{..} | E::Declare{..} | E::Validation{..} | E::Change{..} => () }; }
use driftless_compute::huggingface::ExportOptions as _;
fn s791() { use driftless_compute::huggingface::ExportOptions as E; |e| { let E { tokenizer:_, companions:_, precision:_, largest_file:_ } = e; }; }
use driftless::store::held_out::ValidationMetrics as _;
use driftless_protocol::agreed::archive::AFTER_GAP as _;
use driftless_protocol::agreed::archive::CONTINUES as _;
use driftless_protocol::agreed::block::Certificate as _;
fn s795() { use driftless_protocol::agreed::block::Certificate as E; |e| { let E { attempt:_, precommits:_ } = e; }; }
use driftless_protocol::agreed::coordination::base as _;
use driftless_protocol::agreed::invitation::Ticket as _;
use driftless_protocol::agreed::manifest::DataFile as _;
fn s798() { use driftless_protocol::agreed::manifest::DataFile as E; |e| { let E { name:_, length:_, root:_ } = e; }; }
use driftless_protocol::agreed::manifest::Manifest as _;
fn s799() { use driftless_protocol::agreed::manifest::Manifest as E; |e| { let E { name:_, rules:_, model:_, tokenizer:_, seed:_, genesis:_, origin:_, init_scale:_, method:_, training:_, pacing:_, committee:_, admission:_, data:_, stop_at:_, deadline:_, heartbeat:_, max_lag:_, max_contributors:_, snapshot_every:_, clip:_, combine:_, slowest_link:_ } = e; }; }
use driftless_protocol::agreed::manifest::Training as _;
fn s800() { use driftless_protocol::agreed::manifest::Training as E; |e| { let E { batch:_, optimizer:_, learning_rate:_, warmup:_, final_share:_, weight_decay:_, clip:_, budget_tokens:_ } = e; }; }
use driftless_protocol::agreed::membership::Member as _;
fn s801() { use driftless_protocol::agreed::membership::Member as E; |e| { let E { key:_, joined:_, counted:_, missed:_, speed:_, leases:_, recent:_, stands:_, stood:_ } = e; }; }
use driftless_protocol::agreed::state::PAGE_VALUES as _;
use driftless_protocol::agreed::transition::Parent as _;
fn s803() { use driftless_protocol::agreed::transition::Parent as E; |e| { let E { state:_, hash:_ } = e; }; }
use driftless_protocol::agreed::transition::follow as _;
use driftless_protocol::basics::wire::decode_large as _;
use driftless_protocol::method::fedcompass::Branch as _;
fn e806() { use driftless_protocol::method::fedcompass::Branch as E; |e| match e { E::First{..} | E::Waits{..} | E::Completes{..} | E::Late{..} | E::TimedOut{..} | E::Nothing{..} | E::Gone{..} => () }; }
use driftless_protocol::method::fedcompass::Client as _;
fn s807() { use driftless_protocol::method::fedcompass::Client as E; |e| { let E { key:_, weight:_, pace:_, step:_, steps:_, start:_, base:_, group:_, next_update:_, patience:_, lost:_ } = e; }; }
use driftless_protocol::method::fedcompass::Update as _;
fn s808() { use driftless_protocol::method::fedcompass::Update as E; |e| { let E { client:_, number:_, base:_, steps:_, payload:_ } = e; }; }
use driftless_protocol::method::fedcompass::Compat as _;
fn s809() { use driftless_protocol::method::fedcompass::Compat as E; |e| { let E { clients:_ } = e; }; }
use driftless_protocol::method::norm::decoded_norm as _;
use driftless_protocol::method::one_byte::LogError as _;
fn e811() { use driftless_protocol::method::one_byte::LogError as E; |e| match e { E::Short{..} | E::Steps{..} | E::Length{..} => () }; }
use driftless_protocol::model::layout::LayoutError as _;
fn e812() { use driftless_protocol::model::layout::LayoutError as E; |e| match e { E::Missing{..} | E::Unknown{..} | E::Twice{..} | E::Size{..} => () }; }
use driftless_protocol::session::event::least_rate as _;
use driftless_protocol::session::event::Checkpoint as _;
fn s814() { use driftless_protocol::session::event::Checkpoint as E; |e| { let E { height:_, bytes:_ } = e; }; }
use driftless_protocol::agreed::block::Announcement as _;
fn s815() { use driftless_protocol::agreed::block::Announcement as E; |e| { let E { slot:_, base:_, payload:_, work:_ } = e; }; }
use driftless_protocol::agreed::coordination::after as _;
use driftless_protocol::agreed::manifest::Optimizer as _;
fn e817() { use driftless_protocol::agreed::manifest::Optimizer as E; |e| match e { E::AdamW{..} | E::Muon{..} | E::Sgd{..} | E::FedProx{..} => () }; }
use driftless_protocol::agreed::manifest::Admission as _;
fn e818() { use driftless_protocol::agreed::manifest::Admission as E; |e| match e { E::Open{..} | E::Invitation{..} => () }; }
use driftless_protocol::agreed::state::state_digest as _;
use driftless_protocol::agreed::transition::Invalid as _;
fn e820() { use driftless_protocol::agreed::transition::Invalid as E; |e| match e { E::NotNext{..} | E::ItemOrder{..} | E::SlotNotOpen{..} | E::Contribution{..} | E::Statement{..} | E::Seats{..} | E::Merged{..} | E::Masked{..} | E::Digest{..} => () }; }
use driftless_protocol::basics::identity::Signature as _;
use driftless_protocol::basics::wire::encode_before as _;
use driftless_protocol::method::ef21::step_size::xi as _;
use driftless_protocol::method::fedcompass::Outcome as _;
fn s824() { use driftless_protocol::method::fedcompass::Outcome as E; |e| { let E { branch:_, aggregated:_, dispatched:_ } = e; }; }
use driftless_protocol::method::one_byte::Direction as _;
use driftless_protocol::method::one_byte::Estimator as _;
fn e826() { use driftless_protocol::method::one_byte::Estimator as E; |e| match e { E::Spsa{..} | E::Fzoo{..} => () }; }
use driftless_protocol::method::tern_loco::TernLoCo as _;
use driftless_compute::huggingface::export_in_files as _;
use driftless_compute::huggingface::export_adapters as _;
use driftless_protocol::agreed::archive::HeaderError as _;
fn e830() { use driftless_protocol::agreed::archive::HeaderError as E; |e| match e { E::Kind{..} | E::Version{..} | E::OtherSession{..} => () }; }
use driftless_protocol::agreed::committee::MAX_SEATS as _;
use driftless_protocol::agreed::committee::Committee as _;
fn e832() { use driftless_protocol::agreed::committee::Committee as E; |e| match e { E::Steward{..} | E::Named{..} | E::Elected{..} => () }; }
use driftless_protocol::agreed::election::Committees as _;
use driftless_protocol::agreed::limits::STATED_VOTES as _;
use driftless_protocol::agreed::membership::Progress as _;
fn s835() { use driftless_protocol::agreed::membership::Progress as E; |e| { let E { position:_, tokens:_ } = e; }; }
use driftless_protocol::agreed::transition::JOIN_AGE as _;
use driftless_protocol::basics::positions::Positions as _;
use driftless_protocol::method::aggregate::Aggregate as _;
use driftless_protocol::method::aggregate::aggregate as _;
use driftless_protocol::method::fedcompass::Schedule as _;
fn s840() { use driftless_protocol::method::fedcompass::Schedule as E; |e| { let E { version:_, counted:_, arrived:_, clients:_, groups:_, next_group:_, late:_ } = e; }; }
use driftless_protocol::method::fedcompass::Weighted as _;
fn s841() { use driftless_protocol::method::fedcompass::Weighted as E; |e| { let E { update:_, staleness:_, rate:_ } = e; }; }
use driftless_protocol::method::one_byte::Directions as _;
fn e842() { use driftless_protocol::method::one_byte::Directions as E; |e| match e { E::Rademacher{..} | E::Gaussian{..} => () }; }
use driftless_protocol::session::message::Statements as _;
fn s843() { use driftless_protocol::session::message::Statements as E; |e| { let E { head:_, votes:_, proposal:_, announcements:_ } = e; }; }
use driftless_protocol::session::message::BlockReply as _;
fn s844() { use driftless_protocol::session::message::BlockReply as E; |e| { let E { blocks:_, head:_ } = e; }; }
use driftless_compute::huggingface::HuggingFaceError as _;
fn e845() { use driftless_compute::huggingface::HuggingFaceError as E; |e| match e { E::Missing{..} | E::Io{..} | E::TooLarge{..} | E::Config{..} | E::Unsupported{..} | E::Shape{..} | E::Weights{..} | E::TensorMissing{..} | E::TensorShape{..} | E::TensorType{..} | E::NonFinite{..} | E::Kind{..} | E::NoAdapters{..} | E::Context{..} | E::ParameterCount{..} => () }; }
use driftless_protocol::agreed::archive::SegmentError as _;
fn e846() { use driftless_protocol::agreed::archive::SegmentError as E; |e| match e { E::Short{..} | E::Header{..} | E::Other{..} => () }; }
use driftless_protocol::agreed::archive::read_segment as _;
use driftless_protocol::agreed::block::CertifiedBlock as _;
fn s848() { use driftless_protocol::agreed::block::CertifiedBlock as E; |e| { let E { block:_, certificate:_ } = e; }; }
use driftless_protocol::agreed::committee::QuorumRule as _;
fn e849() { use driftless_protocol::agreed::committee::QuorumRule as E; |e| match e { E::TwoThirds{..} | E::Majority{..} => () }; }
use driftless_protocol::agreed::coordination::seconds as _;
use driftless_protocol::agreed::manifest::Accompanied as _;
fn s851() { use driftless_protocol::agreed::manifest::Accompanied as E; |e| { let E { pages:_, parent:_, companions:_, base:_ } = e; }; }
use driftless_protocol::agreed::manifest::TABLE_RULES as _;
use driftless_protocol::agreed::transition::Federated as _;
use driftless_protocol::agreed::transition::blob_root as _;
use driftless_protocol::agreed::transition::LEAVE_AGE as _;
use driftless_protocol::agreed::transition::continues as _;
use driftless_protocol::basics::quantity::field::size as _;
use driftless_protocol::method::fedcompass::Staleness as _;
fn e858() { use driftless_protocol::method::fedcompass::Staleness as E; |e| match e { E::Polynomial{..} | E::Hinge{..} | E::Constant{..} => () }; }
use driftless_protocol::method::one_byte::Measurement as _;
fn s859() { use driftless_protocol::method::one_byte::Measurement as E; |e| { let E { bytes:_, loss:_, noise:_ } = e; }; }
use driftless_protocol::model::genesis::genesis_outer as _;
use driftless_protocol::planner::CHECKPOINTS_IN_FILES as _;
use driftless_protocol::agreed::election::silent_seats as _;
use driftless_protocol::agreed::invitation::Invitation as _;
fn s863() { use driftless_protocol::agreed::invitation::Invitation as E; |e| { let E { session:_, height:_, block:_, seats:_, addresses:_, ticket:_ } = e; }; }
use driftless_protocol::agreed::manifest::STRICT_RULES as _;
use driftless_protocol::agreed::membership::LeaseRules as _;
fn s865() { use driftless_protocol::agreed::membership::LeaseRules as E; |e| { let E { target:_, max_lag:_, window:_, batch:_ } = e; }; }
use driftless_protocol::agreed::membership::Attendance as _;
fn s866() { use driftless_protocol::agreed::membership::Attendance as E; |e| { let E { missed:_, by:_, vacant:_ } = e; }; }
use driftless_protocol::agreed::membership::Federation as _;
fn s867() { use driftless_protocol::agreed::membership::Federation as E; |e| { let E { coordination:_, used:_, more:_ } = e; }; }
use driftless_protocol::basics::quantity::field::count as _;
use driftless_protocol::basics::quantity::field::speed as _;
use driftless_protocol::method::aggregate::MethodError as _;
use driftless_protocol::method::fedcompass::FedCompass as _;
use driftless_protocol::method::fedcompass::LeastSteps as _;
fn e872() { use driftless_protocol::method::fedcompass::LeastSteps as E; |e| match e { E::Auto{..} | E::Steps{..} => () }; }
use driftless_protocol::method::one_byte::byte::encode as _;
use driftless_protocol::method::one_byte::byte::decode as _;
use driftless_protocol::method::robust::UnknownCombine as _;
use driftless_protocol::session::message::Introduction as _;
fn s876() { use driftless_protocol::session::message::Introduction as E; |e| { let E { peer:_, addresses:_ } = e; }; }
use driftless_protocol::agreed::manifest::text::explain as _;
use driftless_protocol::agreed::manifest::MissingValues as _;
use driftless_protocol::agreed::manifest::ManifestError as _;
fn e879() { use driftless_protocol::agreed::manifest::ManifestError as E; |e| match e { E::NotAManifest{..} | E::Version{..} | E::Wire{..} | E::Signature{..} | E::Session{..} | E::Toml{..} | E::Field{..} | E::Model{..} | E::Method{..} | E::Committee{..} => () }; }
use driftless_protocol::agreed::membership::MAX_MEMBERS as _;
use driftless_protocol::agreed::membership::ControlPage as _;
fn s881() { use driftless_protocol::agreed::membership::ControlPage as E; |e| { let E { height:_, generation:_, closed:_, members:_, seats:_, seats_changed:_, attendance:_, pool:_, draws:_, counted_tokens:_, convicted:_, federation:_ } = e; }; }
use driftless_protocol::agreed::transition::Aggregation as _;
fn s882() { use driftless_protocol::agreed::transition::Aggregation as E; |e| { let E { slot:_, drawn:_, parts:_, masks:_ } = e; }; }
use driftless_protocol::agreed::transition::check_guest as _;
use driftless_protocol::method::aggregate::Contribution as _;
use driftless_protocol::method::sparse_loco::SparseLoCo as _;
use driftless_protocol::method::streaming_diloco::merge as _;
use driftless_protocol::session::message::SnapshotOffer as _;
fn s887() { use driftless_protocol::session::message::SnapshotOffer as E; |e| { let E { block:_, control:_, pages:_, seatings:_ } = e; }; }
use driftless_protocol::agreed::archive::whole_record_in as _;
use driftless_protocol::agreed::limits::BLOCKS_PER_REPLY as _;
use driftless_protocol::agreed::manifest::SignedManifest as _;
use driftless_protocol::agreed::manifest::DeadlineBounds as _;
fn s891() { use driftless_protocol::agreed::manifest::DeadlineBounds as E; |e| { let E { minimum:_, maximum:_ } = e; }; }
use driftless_protocol::agreed::membership::MISSED_LIMIT as _;
use driftless_protocol::agreed::transition::CandidateJob as _;
use driftless_protocol::agreed::transition::check_ticket as _;
use driftless_protocol::basics::quantity::field::percent as _;
use driftless_protocol::method::error_feedback::Residual as _;
use driftless_protocol::method::streaming_diloco::rebase as _;
use driftless_protocol::model::genesis::genesis_fragment as _;
use driftless_protocol::agreed::committee::CommitteeError as _;
fn e899() { use driftless_protocol::agreed::committee::CommitteeError as E; |e| match e { E::Size{..} | E::Order{..} => () }; }
use driftless_protocol::method::streaming_diloco::Overrun as _;
use driftless_protocol::session::contribute::worker::Work as _;
fn e901() { use driftless_protocol::session::contribute::worker::Work as E; |e| match e { E::Train{..} | E::Encode{..} | E::Merge{..} | E::Rebase{..} | E::Begin{..} | E::Follow{..} | E::PutBack{..} | E::Reset{..} | E::Measure{..} | E::Evaluate{..} | E::Save{..} | E::Restore{..} | E::SpotCheck{..} | E::ScaleRates{..} | E::Validate{..} => () }; }
use driftless_protocol::agreed::coordination::Coordination as _;
fn s902() { use driftless_protocol::agreed::coordination::Coordination as E; |e| { let E { time:_, schedule:_ } = e; }; }
use driftless_protocol::agreed::manifest::EXTENSIBLE_RULES as _;
use driftless_protocol::agreed::membership::NEWCOMER_SLOTS as _;
use driftless_protocol::agreed::transition::CandidateError as _;
fn e905() { use driftless_protocol::agreed::transition::CandidateError as E; |e| match e { E::Missing{..} | E::Contribution{..} | E::Doubted{..} | E::Damaged{..} | E::FloatEnvironment{..} | E::NotFinite{..} => () }; }
use driftless_protocol::method::streaming_diloco::subtract as _;
use driftless_protocol::agreed::invitation::InvitationError as _;
fn e907() { use driftless_protocol::agreed::invitation::InvitationError as E; |e| match e { E::NotAnInvitation{..} | E::Version{..} | E::TooLong{..} | E::Character{..} | E::Checksum{..} | E::Content{..} => () }; }
use driftless_protocol::method::ef21::step_size::Smoothness as _;
fn s908() { use driftless_protocol::method::ef21::step_size::Smoothness as E; |e| { let E { whole:_, each:_ } = e; }; }
use driftless_protocol::session::contribute::training::Next as _;
fn e909() { use driftless_protocol::session::contribute::training::Next as E; |e| match e { E::Work{..} | E::Contribute{..} | E::Wait{..} => () }; }
use driftless_protocol::session::contribute::worker::Engine as _;
use driftless_protocol::session::contribute::worker::merged as _;
use driftless_protocol::session::contribute::worker::Worker as _;
use driftless_protocol::agreed::limits::STATED_ANNOUNCEMENTS as _;
use driftless_protocol::session::contribute::worker::Samples as _;
fn e914() { use driftless_protocol::session::contribute::worker::Samples as E; |e| match e { E::Leased{..} | E::Own{..} => () }; }
use driftless_protocol::agreed::membership::MAX_CONTROL_BYTES as _;
use driftless_protocol::method::float_environment_is_standard as _;
use driftless_protocol::session::contribute::worker::WorkDone as _;
fn e917() { use driftless_protocol::session::contribute::worker::WorkDone as E; |e| match e { E::Trained{..} | E::Encoded{..} | E::Measured{..} | E::Applied{..} | E::Evaluated{..} | E::Saved{..} | E::Failed{..} | E::SpotChecked{..} => () }; }
use driftless_protocol::basics::identity::SIGNATURES_ARE_CHEAP as _;
use driftless_protocol::method::streaming_diloco::SyncSchedule as _;
use driftless_protocol::agreed::manifest::text::span::serialize as _;
use driftless_protocol::method::outer_optimizer::OuterOptimizer as _;
use driftless_protocol::session::contribute::training::Training as _;
use driftless_protocol::session::contribute::worker::Evaluation as _;
fn s923() { use driftless_protocol::session::contribute::worker::Evaluation as E; |e| { let E { loss:_, accuracy:_ } = e; }; }
use driftless_protocol::session::contribute::worker::difference as _;
use driftless_protocol::agreed::manifest::text::span::deserialize as _;
use driftless_protocol::method::streaming_diloco::StreamingDiLoCo as _;
use driftless_protocol::session::contribute::worker::Perturbation as _;
fn s927() { use driftless_protocol::session::contribute::worker::Perturbation as E; |e| { let E { ranges:_, theta:_, direction:_, size:_ } = e; }; }
use driftless_protocol::session::contribute::worker::EngineFailure as _;
fn e928() { use driftless_protocol::session::contribute::worker::EngineFailure as E; |e| match e { E::NotFinite{..} | E::Lost{..} | E::Spent{..} | E::Other{..} => () }; }
use driftless_protocol::session::contribute::worker::perturbed_loss as _;
use driftless_protocol::session::contribute::training::SavedTraining as _;
use driftless_protocol::session::contribute::worker::encoded_difference as _;
use driftless::demo::run as _;
use driftless::node::Wish as _;
use driftless::node::Node as _;
use driftless::wait::Wait as _;
fn s935() { use driftless::wait::Wait as E; |e| { let E { matter:_, what:_, seconds:_, mends_itself:_, advice:_, missing:_ } = e; }; }
use driftless::demo::Order as _;
fn s936() { use driftless::demo::Order as E; |e| { let E { peers:_ } = e; }; }
use driftless::node::Reach as _;
use driftless::wait::Scene as _;
use driftless_tables::split as _;
use driftless_tables::Split as _;
fn s940() { use driftless_tables::Split as E; |e| { let E { rows:_, record_ends:_ } = e; }; }
use driftless_tables::merge as _;
use driftless::report::Line as _;
use driftless::tables::open as _;
use driftless::terms::Terms as _;
use driftless::terms::found as _;
use driftless::texts::Reads as _;
use driftless::texts::plain as _;
use driftless::node::Listen as _;
use driftless::wait::Matter as _;
fn e949() { use driftless::wait::Matter as E; |e| match e { E::Connecting{..} | E::Listening{..} | E::Voters{..} | E::OutOfReach{..} | E::Behind{..} | E::Follows{..} | E::SlowLine{..} | E::Uninvited{..} | E::Twin{..} | E::ShownOut{..} | E::Admission{..} | E::Beginning{..} | E::Draw{..} | E::Lease{..} | E::Leaving{..} | E::Round{..} | E::Paused{..} | E::Stopped{..} | E::Repair{..} | E::Barred{..} | E::Converged{..} => () }; }
use driftless::output::bytes as _;
use driftless::report::short as _;
use driftless::config::typed as _;
use driftless::config::cores as _;
use driftless::device::Share as _;
use driftless::device::cores as _;
use driftless::memory::total as _;
use driftless::tables::lines as _;
use driftless::tuning::apply as _;
use driftless::held_out::all as _;
use driftless::held_out::sum as _;
use driftless::commands::run as _;
use driftless::args::Command as _;
use driftless_protocol::Turns as _;
use driftless_tables::Choices as _;
fn s964() { use driftless_tables::Choices as E; |e| { let E { ignored:_, categorical:_, numeric:_, group:_, one_vs_rest:_, private:_, fills_question_marks:_, is_summary:_ } = e; }; }
use driftless_tables::read_as as _;
use driftless_tables::Profile as _;
use driftless_tables::Dialect as _;
fn e967() { use driftless_tables::Dialect as E; |e| match e { E::Rules5{..} | E::Rules6{..} => () }; }
use driftless_tables::Reading as _;
fn s968() { use driftless_tables::Reading as E; |e| { let E { dialect:_, sheet:_, renamed:_ } = e; }; }
use driftless_tables::Repeats as _;
fn e969() { use driftless_tables::Repeats as E; |e| match e { E::Together{..} | E::Apart{..} => () }; }
use driftless_tables::Summary as _;
fn s970() { use driftless_tables::Summary as E; |e| { let E { rows:_, noise:_, left_out:_, quantiles:_, schema:_ } = e; }; }
use driftless::cli::demo::run as _;
use driftless::control::Proxy as _;
use driftless::output::Output as _;
use driftless::report::Report as _;
use driftless::report::reason as _;
use driftless::config::Config as _;
fn s976() { use driftless::config::Config as E; |e| { let E { node:_, bootstrap:_, upnp:_, caps:_, compute:_, keep_history:_, writes_per_day:_, contribute:_, stand:_ } = e; }; }
use driftless::device::Device as _;
use driftless::quality::Class as _;
use driftless::tables::Wanted as _;
use driftless::tuning::EPOCHS as _;
use driftless::tuning::METHOD as _;
use driftless::tuning::preset as _;
use driftless::held_out::keep as _;
use driftless::args::RoleName as _;
fn e984() { use driftless::args::RoleName as E; |e| match e { E::Follow{..} | E::Contribute{..} | E::Vote{..} | E::Invite{..} => () }; }
use driftless::args::GapsName as _;
fn e985() { use driftless::args::GapsName as E; |e| match e { E::Refuse{..} | E::Fill{..} | E::Drop{..} => () }; }
use driftless_shapes::adamw_of as _;
use driftless_tables::add_bins as _;
use driftless_tables::name_key as _;
use driftless::cli::Invocation as _;
use driftless::demo::Addresses as _;
fn s990() { use driftless::demo::Addresses as E; |e| { let E { key:_, addresses:_ } = e; }; }
use driftless::output::columns as _;
use driftless::settings::typed as _;
use driftless::settings::cores as _;
use driftless::config::resolve as _;
use driftless::device::Compute as _;
use driftless::quality::Values as _;
use driftless::tables::open_as as _;
use driftless::tables::MOMENTS as _;
use driftless::terms::Founding as _;
use driftless::terms::complete as _;
use driftless::terms::found_on as _;
use driftless::node::NodeError as _;
use driftless::args::Arguments as _;
use driftless_tables::quantiles as _;
use driftless_tables::onnx_with as _;
use driftless::cli::child::Said as _;
fn e1006() { use driftless::cli::child::Said as E; |e| match e { E::Line{..} | E::Garbled{..} | E::Log{..} | E::End{..} => () }; }
use driftless::cli::demo::Order as _;
use driftless::demo::bench_slot as _;
use driftless::output::duration as _;
use driftless::output::Progress as _;
use driftless::settings::Config as _;
use driftless::config::Settings as _;
use driftless::config::loopback as _;
use driftless::quality::Quality as _;
use driftless::quality::Classes as _;
use driftless::terms::Overrides as _;
use driftless::terms::list_data as _;
use driftless::terms::preset_of as _;
use driftless::terms::draw_seed as _;
use driftless::texts::tokenizer as _;
use driftless::node::EVERYWHERE as _;
use driftless::args::NumberType as _;
fn e1022() { use driftless::args::NumberType as E; |e| match e { E::F32{..} | E::Bf16{..} => () }; }
use driftless::args::PacingName as _;
fn e1023() { use driftless::args::PacingName as E; |e| match e { E::Uniform{..} | E::Decoupled{..} => () }; }
use driftless::cli::child::Child as _;
fn s1024() { use driftless::cli::child::Child as E; |e| { let E { process:_ } = e; }; }
use driftless::cli::streams::Log as _;
use driftless::blobs::bench::run as _;
use driftless::blobs::DataSocket as _;
use driftless::local_socket::ask as _;
use driftless::settings::resolve as _;
use driftless::memory::give_back as _;
use driftless::tables::for_sites as _;
use driftless::terms::TermsError as _;
use driftless::terms::found_with as _;
use driftless::terms::preset_for as _;
use driftless::node::NodeOptions as _;
use driftless::held_out::Figures as _;
use driftless_sim::flows::Access as _;
fn s1037() { use driftless_sim::flows::Access as E; |e| { let E { up:_, down:_ } = e; }; }
use driftless_tables::describe_as as _;
use driftless_tables::output_name as _;
use driftless::cli::output::bytes as _;
use driftless::store::silos::Silo as _;
use driftless::store::silos::HEAD as _;
use driftless::local_socket::Verb as _;
fn e1043() { use driftless::local_socket::Verb as E; |e| match e { E::Status{..} | E::Pause{..} | E::Resume{..} | E::Vote{..} | E::Finish{..} | E::Leave{..} | E::Reset{..} | E::Invite{..} | E::Revoke{..} | E::Stop{..} | E::Attach{..} | E::Set{..} | E::Overview{..} | E::Dashboard{..} | E::Inspect{..} | E::Fetch{..} | E::Open{..} | E::Change{..} => () }; }
use driftless::report::ClosedSlot as _;
use driftless::settings::Settings as _;
use driftless::settings::loopback as _;
use driftless::quality::likeliest as _;
use driftless::quality_page::page as _;
use driftless::presets::Overrides as _;
use driftless::presets::preset_of as _;
use driftless::step_size::of_data as _;
use driftless::step_size::of_rows as _;
use driftless::tables::site_codec as _;
use driftless::tables::lines_with as _;
use driftless::terms::MOST_TOKENS as _;
use driftless::tuning::set_period as _;
use driftless::node::SessionEvent as _;
use driftless::node::SessionFiles as _;
use driftless::node::JoinProgress as _;
use driftless::args::BenchCommand as _;
fn e1060() { use driftless::args::BenchCommand as E; |e| match e { E::Blobs{..} | E::Slot{..} => () }; }
use driftless::args::NewArguments as _;
fn s1061() { use driftless::args::NewArguments as E; |e| { let E { name:_, model:_, data:_, tokenizer:_, from:_, context:_, lora:_, committee:_, open:_, method:_, period:_, codec:_, gamma:_, proximal:_, combine:_, pacing:_, tokens:_, epochs:_, stop_at:_, learning_rate:_, batch:_, manifest:_, print_manifest:_, table:_, secure_aggregation:_, privacy:_, peers:_, force:_, network:_ } = e; }; }
use driftless::args::RunArguments as _;
fn s1062() { use driftless::args::RunArguments as E; |e| { let E { network:_ } = e; }; }
use driftless::args::EndArguments as _;
fn s1063() { use driftless::args::EndArguments as E; |e| { let E { which:_, yes:_ } = e; }; }
use driftless_sim::random::Random as _;
use driftless_sim::record::record as _;
use driftless_sim::replay::Report as _;
fn s1066() { use driftless_sim::replay::Report as E; |e| { let E { heights:_, contributions:_, digests:_, steps:_, verdict:_ } = e; }; }
use driftless_sim::replay::replay as _;
use driftless_protocol::rate::Rate as _;
use driftless_protocol::time::Time as _;
use driftless_protocol::time::Span as _;
use driftless_protocol::event::Bar as _;
use driftless_protocol::wire::Tail as _;
use driftless_shapes::optimizer_of as _;
use driftless::cli::output::Output as _;
use driftless::session::node::Wish as _;
use driftless::session::wait::Wait as _;
use driftless::store::silos::silos as _;
use driftless::store::silos::cells as _;
use driftless::store::verify::Step as _;
use driftless::blobs::bench::serve as _;
use driftless::demo::DemoArguments as _;
fn s1081() { use driftless::demo::DemoArguments as E; |e| { let E { peers:_, model:_, tokens:_, slots:_, method:_, device:_, period:_, codec:_, data:_, threads:_ } = e; }; }
use driftless::report::ParentState as _;
use driftless::report::waiting_for as _;
use driftless::report::ending_word as _;
use driftless::config::ConfigError as _;
fn e1085() { use driftless::config::ConfigError as E; |e| match e { E::Read{..} | E::File{..} | E::Address{..} | E::NotYet{..} | E::Device{..} | E::NoFolder{..} => () }; }
use driftless::config::data_folder as _;
use driftless::presets::preset_for as _;
use driftless::tables::record_clip as _;
use driftless::terms::deadline_for as _;
use driftless::terms::engine_shape as _;
use driftless::driver::DriverError as _;
use driftless::node::SessionStatus as _;
use driftless::node::FoundingFiles as _;
use driftless::node::genesis_state as _;
use driftless::node::SessionHandle as _;
use driftless::slow_line::SlowLine as _;
use driftless::slow_line::SlowLink as _;
use driftless::store_thread::Sweep as _;
fn s1098() { use driftless::store_thread::Sweep as E; |e| { let E { pinned:_, grace:_ } = e; }; }
use driftless::args::StateArgument as _;
fn s1099() { use driftless::args::StateArgument as E; |e| { let E { session:_ } = e; }; }
use driftless::args::EvalArguments as _;
fn s1100() { use driftless::args::EvalArguments as E; |e| { let E { state:_, data:_, page:_, windows:_, threads:_ } = e; }; }
use driftless::args::JoinArguments as _;
fn s1101() { use driftless::args::JoinArguments as E; |e| { let E { invitation:_, list:_, data:_, follow:_, privacy:_, network:_ } = e; }; }
use driftless::args::PeerArguments as _;
fn s1102() { use driftless::args::PeerArguments as E; |e| { let E { manifest:_, data:_, threads:_, device:_, invitation:_, keep_history:_, checkpoint_every:_, least_step:_ } = e; }; }
use driftless::args::PlanArguments as _;
fn s1103() { use driftless::args::PlanArguments as E; |e| { let E { model:_, method:_, peers:_, voters:_, followers:_, up:_, down:_, voter_up:_, voter_down:_, latency:_, steps_per_second:_, tokens:_, period:_, batch:_, threads:_, memory:_, disk:_, dp:_ } = e; }; }
use driftless::args::DemoArguments as _;
use driftless_sim::replay::Verdict as _;
fn e1105() { use driftless_sim::replay::Verdict as E; |e| match e { E::Equal{..} | E::Differs{..} | E::Unknowable{..} => () }; }
use driftless_sim::replay::Options as _;
fn s1106() { use driftless_sim::replay::Options as E; |e| { let E { threads:_, at_once:_, certificates:_ } = e; }; }
use driftless_protocol::block::Step as _;
use driftless_protocol::block::Vote as _;
use driftless_protocol::block::Role as _;
use driftless_protocol::block::Slot as _;
use driftless_protocol::block::Work as _;
use driftless_protocol::block::Join as _;
use driftless_protocol::block::Roll as _;
use driftless_protocol::block::Item as _;
use driftless_protocol::state::Page as _;
use driftless_protocol::codec::TopK as _;
use driftless_protocol::slot::Slots as _;
use driftless_protocol::batch::List as _;
fn s1118() { use driftless_protocol::batch::List as E; |e| { let E { listed:_, bytes:_ } = e; }; }
use driftless_protocol::batch::Step as _;
use driftless_shapes::LearningRates as _;
use driftless_tables::column_values as _;
use driftless_network::spool::Spool as _;
use driftless::cli::demo::Addresses as _;
use driftless::cli::output::columns as _;
use driftless::cli::settings::typed as _;
use driftless::cli::settings::cores as _;
use driftless::session::wait::Scene as _;
use driftless::store::thread::Sweep as _;
use driftless::store::offline::find as _;
use driftless::store::offline::pick as _;
use driftless::blobs::bench::median as _;
use driftless::blobs::bench::Report as _;
fn e1132() { use driftless::blobs::bench::Report as E; |e| match e { E::Throughput{..} | E::Cap{..} => () }; }
use driftless::local_socket::Server as _;
use driftless::predictor::Predictor as _;
use driftless::quality_page::Judged as _;
fn s1135() { use driftless::quality_page::Judged as E; |e| { let E { name:_, about:_, schema:_, told:_, labels:_, quality:_ } = e; }; }
use driftless::driver::SessionEvent as _;
use driftless::node::SessionControl as _;
use driftless::node::SessionOptions as _;
use driftless::args::AuditArguments as _;
fn s1139() { use driftless::args::AuditArguments as E; |e| { let E { state:_, page:_ } = e; }; }
use driftless::args::BenchArguments as _;
fn s1140() { use driftless::args::BenchArguments as E; |e| { let E { what:_, device:_, gpu_f16:_, model:_, threads:_, batch:_, seconds:_ } = e; }; }
use driftless::args::TableArguments as _;
fn s1141() { use driftless::args::TableArguments as E; |e| { let E { label:_, classes:_, schema:_, gaps:_, balance:_, private:_, equal:_, start_with:_ } = e; }; }
use driftless::args::ResetArguments as _;
fn s1142() { use driftless::args::ResetArguments as E; |e| { let E { end:_, seats:_ } = e; }; }
use driftless_sim::adversary::Sites as _;
use driftless_sim::adversary::Trial as _;
fn s1144() { use driftless_sim::adversary::Trial as E; |e| { let E { rules:_, honest:_, corrupt:_, sites:_ } = e; }; }
use driftless_sim::engine::PeerTask as _;
use driftless_sim::record::Recorded as _;
fn s1146() { use driftless_sim::record::Recorded as E; |e| { let E { text:_, heights:_, peers:_, tokens:_, span:_ } = e; }; }
use driftless_sim::replay::Progress as _;
fn s1147() { use driftless_sim::replay::Progress as E; |e| { let E { height:_, of:_, steps:_, counted_tokens:_ } = e; }; }
use driftless_protocol::block::Grant as _;
use driftless_protocol::block::Guest as _;
use driftless_protocol::block::Leave as _;
use driftless_protocol::block::Stand as _;
use driftless_protocol::block::Reset as _;
use driftless_protocol::block::Block as _;
use driftless_protocol::state::Array as _;
use driftless_protocol::state::State as _;
use driftless_protocol::state::Shape as _;
use driftless_protocol::codec::RandK as _;
use driftless_protocol::codec::BLOCK as _;
use driftless_protocol::codec::Codec as _;
use driftless_protocol::slot::Ground as _;
fn s1160() { use driftless_protocol::slot::Ground as E; |e| { let E { charter:_, state:_, head:_ } = e; }; }
use driftless_protocol::worker::Work as _;
use driftless_protocol::event::Input as _;
use driftless_protocol::event::Event as _;
use driftless_protocol::batch::Batch as _;
use driftless_protocol::wire::encode as _;
use driftless_protocol::wire::decode as _;
use driftless_compute::shards::Index as _;
use driftless_compute::shards::Shard as _;
fn s1168() { use driftless_compute::shards::Shard as E; |e| { let E { root:_, length:_ } = e; }; }
use driftless_compute::shards::write as _;
use driftless::cli::demo::bench_slot as _;
use driftless::cli::output::duration as _;
use driftless::cli::output::Progress as _;
use driftless::cli::settings::Config as _;
use driftless::engine::memory::total as _;
use driftless::session::wait::Matter as _;
use driftless::store::offline::names as _;
use driftless::store::verify::follow as _;
use driftless::store::verify::verify as _;
use driftless::blobs::bench::Options as _;
fn s1179() { use driftless::blobs::bench::Options as E; |e| { let E { folder:_, size:_, pairs:_, cap:_ } = e; }; }
use driftless::control::InvalidProxy as _;
use driftless::disk_use::sync_folder as _;
use driftless::local_socket::VERSION as _;
use driftless::local_socket::Request as _;
use driftless::settings::ConfigError as _;
use driftless::settings::data_folder as _;
use driftless::tables::are_described as _;
use driftless::driver::SessionStatus as _;
use driftless::args::ExportArguments as _;
fn s1188() { use driftless::args::ExportArguments as E; |e| { let E { state:_, out:_, dtype:_, adapters:_ } = e; }; }
use driftless::args::InviteArguments as _;
fn s1189() { use driftless::args::InviteArguments as E; |e| { let E { which:_, key:_, once:_, role:_, until:_ } = e; }; }
use driftless::args::RevokeArguments as _;
fn s1190() { use driftless::args::RevokeArguments as E; |e| { let E { what:_, which:_ } = e; }; }
use driftless::args::ImportArguments as _;
fn s1191() { use driftless::args::ImportArguments as E; |e| { let E { folder:_, name:_, context:_ } = e; }; }
use driftless::args::SampleArguments as _;
fn s1192() { use driftless::args::SampleArguments as E; |e| { let E { state:_, prompt:_, length:_, temperature:_, top_k:_, seed:_, threads:_ } = e; }; }
use driftless::args::ResumeArguments as _;
fn s1193() { use driftless::args::ResumeArguments as E; |e| { let E { which:_, vote:_ } = e; }; }
use driftless::args::SessionArgument as _;
fn s1194() { use driftless::args::SessionArgument as E; |e| { let E { session:_ } = e; }; }
use driftless::args::VerifyArguments as _;
fn s1195() { use driftless::args::VerifyArguments as E; |e| { let E { session:_, replay:_ } = e; }; }
use driftless_sim::adversary::Attack as _;
use driftless_protocol::session::Hold as _;
use driftless_protocol::archive::Kind as _;
use driftless_protocol::block::Change as _;
use driftless_protocol::block::Defect as _;
use driftless_protocol::block::Roster as _;
fn s1201() { use driftless_protocol::block::Roster as E; |e| { let E { keys:_, threshold:_ } = e; }; }
use driftless_protocol::block::Height as _;
use driftless_protocol::block::Merged as _;
use driftless_protocol::masking::MOST as _;
use driftless_protocol::masking::Mask as _;
use driftless_protocol::masking::mean as _;
use driftless_protocol::layout::Piece as _;
use driftless_protocol::slot::Verdict as _;
fn e1208() { use driftless_protocol::slot::Verdict as E; |e| match e { E::Accepted{..} | E::Duplicate{..} | E::Early{..} | E::Contradiction{..} | E::Refused{..} => () }; }
use driftless_protocol::event::Output as _;
use driftless_protocol::event::Record as _;
use driftless_protocol::event::Ending as _;
use driftless_protocol::catch_up::Ask as _;
fn e1212() { use driftless_protocol::catch_up::Ask as E; |e| match e { E::Blocks{..} | E::Snapshot{..} => () }; }
use driftless_protocol::batch::Audits as _;
use driftless_protocol::wire::Message as _;
use driftless_compute::shuffled_index as _;
use driftless_tables::datasets::Files as _;
fn s1216() { use driftless_tables::datasets::Files as E; |e| { let E { read:_, skipped:_ } = e; }; }
use driftless_tables::datasets::Split as _;
fn e1217() { use driftless_tables::datasets::Split as E; |e| match e { E::Training{..} | E::Validation{..} | E::Test{..} => () }; }
use driftless_tables::texts::plain_of as _;
use driftless_network::control::Proxy as _;
use driftless::cli::local_socket::ask as _;
use driftless::cli::settings::resolve as _;
use driftless::store::verify::Problem as _;
use driftless::local_socket::Question as _;
use driftless::local_socket::AskError as _;
fn e1224() { use driftless::local_socket::AskError as E; |e| match e { E::NotRunning{..} | E::Refused{..} | E::Broken{..} => () }; }
use driftless::parameters::from_state as _;
use driftless::terms::tokens_of_slots as _;
use driftless::commands::CommandError as _;
use driftless::args::HistoryArguments as _;
fn s1228() { use driftless::args::HistoryArguments as E; |e| { let E { state:_, from:_, to:_, details:_, csv:_ } = e; }; }
use driftless::args::MembersArguments as _;
fn s1229() { use driftless::args::MembersArguments as E; |e| { let E { state:_, page:_ } = e; }; }
use driftless::args::PredictArguments as _;
fn s1230() { use driftless::args::PredictArguments as E; |e| { let E { session:_, file:_, out:_, threads:_ } = e; }; }
use driftless::args::PrivacyArguments as _;
fn s1231() { use driftless::args::PrivacyArguments as E; |e| { let E { privacy_budget:_, privacy_noise:_, privacy_clip:_ } = e; }; }
use driftless::args::NetworkArguments as _;
fn s1232() { use driftless::args::NetworkArguments as E; |e| { let E { listen:_, advertise:_, bootstrap:_, no_upnp:_, up:_, down:_, device:_, gpu_share:_, gpu_f16:_, threads:_, keep_history:_, stand:_, writes_per_day:_, least_step:_, monthly:_, hours:_ } = e; }; }
use driftless_sim::adversary::Outcome as _;
use driftless_sim::commands::run::run as _;
use driftless_sim::replay::Difference as _;
fn s1235() { use driftless_sim::replay::Difference as E; |e| { let E { height:_, whose:_, slot:_, recorded:_, found:_ } = e; }; }
use driftless_protocol::session::Turns as _;
use driftless_protocol::archive::parse as _;
use driftless_protocol::block::Finding as _;
use driftless_protocol::block::Payload as _;
use driftless_protocol::block::Attempt as _;
use driftless_protocol::block::Counted as _;
use driftless_protocol::block::Closing as _;
use driftless_protocol::block::Seating as _;
use driftless_protocol::block::Arrival as _;
use driftless_protocol::block::HeldOut as _;
use driftless_protocol::circle::Circle as _;
use driftless_protocol::circle::Cipher as _;
use driftless_protocol::manifest::Data as _;
use driftless_protocol::manifest::Held as _;
use driftless_protocol::manifest::Bins as _;
use driftless_protocol::manifest::Gaps as _;
use driftless_protocol::manifest::Kind as _;
use driftless_protocol::manifest::Rows as _;
use driftless_protocol::holdings::Tell as _;
use driftless_protocol::mutant::Mutant as _;
fn e1255() { use driftless_protocol::mutant::Mutant as E; |e| match e { E::HalfDecides{..} | E::VotesBeforeFsync{..} | E::SkipsLock{..} | E::ForgetsVotes{..} | E::ForgetsContributions{..} | E::AsksNobody{..} | E::ShrugsAtItself{..} | E::ForgetsProposals{..} | E::LeasesTwice{..} | E::KeepsLeases{..} | E::TakesStaleBase{..} | E::KeepsWrongState{..} | E::BelievesProposers{..} | E::BelievesCertificates{..} | E::SaysOnce{..} | E::ConvictsVoters{..} | E::SeatsAnybody{..} | E::HoardsAnnouncements{..} | E::WeighsClaims{..} | E::DrawsNewcomers{..} | E::ShowsOutEarly{..} | E::WritesAlways{..} | E::StepsWithExactMean{..} => () }; }
use driftless_protocol::codec::Ternary as _;
use driftless_protocol::masking::Round as _;
use driftless_protocol::layout::Layout as _;
use driftless_protocol::training::Next as _;
use driftless_protocol::worker::Engine as _;
use driftless_protocol::worker::merged as _;
use driftless_protocol::worker::Worker as _;
use driftless_protocol::event::Command as _;
use driftless_protocol::event::Waiting as _;
use driftless_tables::datasets::Source as _;
use driftless_tables::looks_like_table as _;
use driftless_presets::tables::open_as as _;
use driftless_presets::tables::MOMENTS as _;
use driftless::cli::local_socket::Verb as _;
use driftless::cli::settings::Settings as _;
use driftless::cli::settings::loopback as _;
use driftless::founding::FoundingFiles as _;
use driftless::store::offline::Offline as _;
use driftless::store::verify::Followed as _;
use driftless::store::verify::Verified as _;
use driftless::node::InvitationOptions as _;
use driftless::args::IdentityArguments as _;
fn s1277() { use driftless::args::IdentityArguments as E; |e| { let E { new:_, yes:_, force:_ } = e; }; }
use driftless_sim::commands::run::Plot as _;
fn e1278() { use driftless_sim::commands::run::Plot as E; |e| match e { E::Svg{..} => () }; }
use driftless_sim::record::RecordError as _;
fn e1279() { use driftless_sim::record::RecordError as E; |e| match e { E::NotCertified{..} | E::Invalid{..} | E::Scenario{..} => () }; }
use driftless_sim::replay::ReplayError as _;
fn e1280() { use driftless_sim::replay::ReplayError as E; |e| match e { E::Unfit{..} | E::Genesis{..} | E::Engine{..} | E::NotCertified{..} | E::Invalid{..} | E::Candidate{..} => () }; }
use driftless_protocol::archive::header as _;
use driftless_protocol::archive::HEADER as _;
use driftless_protocol::archive::PREFIX as _;
use driftless_protocol::archive::Prefix as _;
use driftless_protocol::archive::encode as _;
use driftless_protocol::block::Proposal as _;
use driftless_protocol::block::RoundKey as _;
fn s1287() { use driftless_protocol::block::RoundKey as E; |e| { let E { slot:_, key:_ } = e; }; }
use driftless_protocol::block::Presence as _;
use driftless_protocol::block::Evidence as _;
use driftless_protocol::manifest::RULES as _;
use driftless_protocol::manifest::Label as _;
use driftless_protocol::manifest::Scale as _;
use driftless_protocol::manifest::Sites as _;
use driftless_protocol::identity::Scope as _;
use driftless_protocol::rate::RateError as _;
use driftless_protocol::masking::FEWEST as _;
use driftless_protocol::masking::Secret as _;
use driftless_protocol::masking::Sealed as _;
use driftless_protocol::masking::Masked as _;
use driftless_protocol::worker::Samples as _;
use driftless_protocol::event::patience as _;
use driftless_protocol::event::Snapshot as _;
use driftless_protocol::wire::WireError as _;
use driftless_compute::shards::is_index as _;
use driftless_tables::datasets::Example as _;
fn e1305() { use driftless_tables::datasets::Example as E; |e| match e { E::Document{..} | E::Completion{..} | E::Conversation{..} => () }; }
use driftless::cli::demo::DemoArguments as _;
use driftless::store::verify::FoundedOn as _;
use driftless::blobs::bench::BenchError as _;
fn e1308() { use driftless::blobs::bench::BenchError as E; |e| match e { E::Server{..} | E::Io{..} | E::Store{..} | E::Bind{..} | E::Fetch{..} | E::Raw{..} => () }; }
use driftless::config::NetworkArguments as _;
use driftless::parameters::to_fragments as _;
use driftless::args::BenchSlotArguments as _;
fn s1311() { use driftless::args::BenchSlotArguments as E; |e| { let E { peers:_, slots:_ } = e; }; }
use driftless_sim::commands::sweep::run as _;
use driftless_sim::commands::table::run as _;
use driftless_sim::replay::Certificates as _;
fn e1314() { use driftless_sim::replay::Certificates as E; |e| match e { E::Early{..} | E::Late{..} => () }; }
use driftless_sim::timesheet::Timesheet as _;
fn s1315() { use driftless_sim::timesheet::Timesheet as E; |e| { let E { off:_, counted:_, uncounted:_, certificate:_, turn:_, quorum:_, other:_ } = e; }; }
use driftless_protocol::archive::LARGEST as _;
use driftless_protocol::archive::Segment as _;
use driftless_protocol::block::Unmasking as _;
use driftless_protocol::charter::Charter as _;
use driftless_protocol::control::Control as _;
use driftless_protocol::manifest::Origin as _;
use driftless_protocol::manifest::Parent as _;
use driftless_protocol::manifest::Preset as _;
use driftless_protocol::manifest::Column as _;
use driftless_protocol::manifest::Houses as _;
use driftless_protocol::manifest::Schema as _;
use driftless_protocol::manifest::Target as _;
use driftless_protocol::manifest::Weight as _;
use driftless_protocol::manifest::Pacing as _;
use driftless_protocol::membership::Pool as _;
use driftless_protocol::membership::Draw as _;
use driftless_protocol::membership::More as _;
use driftless_protocol::state::PageError as _;
use driftless_protocol::transition::Part as _;
use driftless_protocol::transition::Plan as _;
use driftless_protocol::identity::Domain as _;
use driftless_protocol::identity::Signer as _;
use driftless_protocol::identity::Signed as _;
use driftless_protocol::mutant::ARE_HERE as _;
use driftless_protocol::positions::Piece as _;
use driftless_protocol::masking::Keyring as _;
use driftless_protocol::masking::recover as _;
use driftless_protocol::layout::Fragment as _;
use driftless_protocol::worker::WorkDone as _;
use driftless_protocol::consensus::Seats as _;
fn s1345() { use driftless_protocol::consensus::Seats as E; |e| { let E { keys:_, quorum:_, unheard:_, silent:_ } = e; }; }
use driftless_protocol::consensus::Timer as _;
fn e1346() { use driftless_protocol::consensus::Timer as E; |e| match e { E::Propose{..} | E::Prevote{..} | E::Precommit{..} => () }; }
use driftless_protocol::event::Recovered as _;
use driftless_protocol::wire::HARD_LIMIT as _;
use driftless_protocol::wire::Validation as _;
fn s1349() { use driftless_protocol::wire::Validation as E; |e| { let E { height:_, rows:_, loss:_, accuracy:_, balanced_accuracy:_, auc:_ } = e; }; }
use driftless_protocol::wire::Statements as _;
use driftless_protocol::wire::BlockReply as _;
use driftless_compute::sequences::Writer as _;
use driftless_compute::sequences::Sample as _;
use driftless_tables::datasets::Contents as _;
fn s1354() { use driftless_tables::datasets::Contents as E; |e| { let E { formats:_, empty:_, empty_answers:_, unused:_ } = e; }; }
use driftless_tables::preparation::Reads as _;
use driftless_tables::preparation::plain as _;
use driftless_tables::texts::unused_path as _;
use driftless_presets::tables::for_sites as _;
use driftless_network::blobs::bench::run as _;
use driftless_network::blobs::DataSocket as _;
use driftless::cli::local_socket::Server as _;
use driftless::daemon::local_socket::ask as _;
use driftless::engine::memory::give_back as _;
use driftless::founding::tables::open_as as _;
use driftless::founding::tables::MOMENTS as _;
use driftless::store::verify::charter_of as _;
use driftless::tables::with_longer_steps as _;
use driftless::store_thread::StoreThread as _;
use driftless::args::BenchBlobsArguments as _;
fn s1369() { use driftless::args::BenchBlobsArguments as E; |e| { let E { size:_, pairs:_, cap:_ } = e; }; }
use driftless::args::ServeBlobsArguments as _;
fn s1370() { use driftless::args::ServeBlobsArguments as E; |e| { let E { folder:_, size:_, cap:_ } = e; }; }
use driftless_sim::commands::record::run as _;
use driftless_sim::commands::replay::run as _;
use driftless_sim::commands::search::run as _;
use driftless_sim::commands::sweep::Axis as _;
use driftless_sim::commands::traces::run as _;
use driftless_protocol::archive::is_whole as _;
use driftless_protocol::block::Admittance as _;
use driftless_protocol::block::Revocation as _;
use driftless_protocol::election::Sitting as _;
use driftless_protocol::membership::Noise as _;
fn s1380() { use driftless_protocol::membership::Noise as E; |e| { let E { per_record:_, epsilon:_ } = e; }; }
use driftless_protocol::membership::Lease as _;
use driftless_protocol::state::PAGE_BYTES as _;
use driftless_protocol::transition::check as _;
use driftless_protocol::holdings::Holding as _;
fn s1384() { use driftless_protocol::holdings::Holding as E; |e| { let E { name:_, length:_, bound:_ } = e; }; }
use driftless_protocol::codec::CodecError as _;
use driftless_protocol::event::least_rate as _;
use driftless_protocol::event::Checkpoint as _;
use driftless_protocol::catch_up::CatchUp as _;
use driftless_compute::sequences::Encoder as _;
use driftless_tables::datasets::Rejection as _;
fn e1390() { use driftless_tables::datasets::Rejection as E; |e| match e { E::Content{..} | E::Disk{..} => () }; }
use driftless_presets::tables::site_codec as _;
use driftless_presets::tables::lines_with as _;
use driftless::cli::local_socket::VERSION as _;
use driftless::cli::local_socket::Request as _;
use driftless::cli::settings::ConfigError as _;
use driftless::cli::settings::data_folder as _;
use driftless::daemon::local_socket::Verb as _;
use driftless::engine::quality_page::page as _;
use driftless::store::thread::StoreThread as _;
use driftless::settings::NetworkArguments as _;
use driftless_sim::commands::table::Table as _;
fn e1401() { use driftless_sim::commands::table::Table as E; |e| match e { E::Utilization{..} | E::Traffic{..} | E::Learning{..} | E::Methods{..} | E::Digits{..} | E::OneByte{..} | E::Ef21{..} | E::Federated{..} | E::Fedhyper{..} | E::Chaos{..} => () }; }
use driftless_sim::commands::CommandError as _;
fn e1402() { use driftless_sim::commands::CommandError as E; |e| match e { E::Usage{..} | E::Failed{..} => () }; }
use driftless_protocol::planner::LossyPath as _;
fn s1403() { use driftless_protocol::planner::LossyPath as E; |e| { let E { loss:_ } = e; }; }
use driftless_protocol::archive::AFTER_GAP as _;
use driftless_protocol::archive::CONTINUES as _;
use driftless_protocol::block::Certificate as _;
use driftless_protocol::coordination::base as _;
use driftless_protocol::invitation::Ticket as _;
use driftless_protocol::manifest::DataFile as _;
use driftless_protocol::manifest::Extended as _;
use driftless_protocol::manifest::Features as _;
use driftless_protocol::manifest::Manifest as _;
use driftless_protocol::manifest::Training as _;
use driftless_protocol::membership::Strict as _;
use driftless_protocol::membership::Member as _;
use driftless_protocol::state::PAGE_VALUES as _;
use driftless_protocol::transition::Parent as _;
use driftless_protocol::transition::follow as _;
use driftless_protocol::masking::threshold as _;
use driftless_protocol::training::Training as _;
use driftless_protocol::worker::Evaluation as _;
use driftless_protocol::worker::difference as _;
use driftless_protocol::worker::saved_with as _;
use driftless_protocol::wire::limits::BLOB as _;
use driftless_protocol::wire::decode_large as _;
use driftless_protocol::wire::Introduction as _;
use driftless_tables::preparation::Summary as _;
use driftless_tables::preparation::Dataset as _;
use driftless_presets::external::for_crowd as _;
use driftless_presets::tables::record_clip as _;
use driftless_network::blobs::bench::serve as _;
use driftless::cli::local_socket::Question as _;
use driftless::cli::local_socket::AskError as _;
use driftless::cli::kept::PrivacyArguments as _;
use driftless::founding::tables::for_sites as _;
use driftless::held_out::ValidationMetrics as _;
use driftless_sim::commands::run::run_with as _;
use driftless_protocol::planner::KEPT_CHAIN as _;
use driftless_protocol::block::Announcement as _;
use driftless_protocol::coordination::after as _;
use driftless_protocol::manifest::Optimizer as _;
use driftless_protocol::manifest::Admission as _;
use driftless_protocol::state::state_digest as _;
use driftless_protocol::transition::Invalid as _;
use driftless_protocol::identity::Signature as _;
use driftless_protocol::layout::LayoutError as _;
use driftless_protocol::worker::loaded_with as _;
use driftless_protocol::consensus::Timeouts as _;
fn s1448() { use driftless_protocol::consensus::Timeouts as E; |e| { let E { propose:_, vote:_, step:_, maximum:_, resend_first:_, resend_maximum:_ } = e; }; }
use driftless_protocol::wire::limits::BLOCK as _;
use driftless_protocol::wire::limits::REPLY as _;
use driftless_protocol::wire::limits::JOINS as _;
use driftless_protocol::wire::limits::ITEMS as _;
use driftless_protocol::wire::limits::PEERS as _;
use driftless_protocol::wire::encode_before as _;
use driftless_protocol::wire::credit::Total as _;
use driftless_protocol::wire::SnapshotOffer as _;
use driftless_compute::bench::run_with_base as _;
use driftless_tables::preparation::Prepared as _;
fn s1458() { use driftless_tables::preparation::Prepared as E; |e| { let E { files:_, summary:_ } = e; }; }
use driftless_network::blobs::bench::median as _;
use driftless_network::blobs::bench::Report as _;
use driftless::cli::commands::StateArgument as _;
use driftless::daemon::local_socket::Server as _;
use driftless::engine::quality_page::Judged as _;
use driftless::founding::tables::site_codec as _;
use driftless::founding::tables::lines_with as _;
use driftless::founding::succession::Wishes as _;
use driftless::session::slow_line::SlowLine as _;
use driftless::session::slow_line::SlowLink as _;
use driftless::store::offline::OfflineError as _;
use driftless_sim::commands::replay::Moment as _;
fn e1470() { use driftless_sim::commands::replay::Moment as E; |e| match e { E::Early{..} | E::Late{..} => () }; }
use driftless_sim::commands::run::Arguments as _;
fn s1471() { use driftless_sim::commands::run::Arguments as E; |e| { let E { scenario:_, seed:_, out:_, plot:_, peers:_, real:_, tokens:_, loss:_, crashes:_, limit:_, json:_ } = e; }; }
use driftless_sim::commands::table::Options as _;
fn s1472() { use driftless_sim::commands::table::Options as E; |e| { let E { check:_, tune:_ } = e; }; }
use driftless_protocol::session::ReleaseRule as _;
use driftless_protocol::archive::HeaderError as _;
use driftless_protocol::block::ChangeRequest as _;
fn s1475() { use driftless_protocol::block::ChangeRequest as E; |e| { let E { number:_, height:_, change:_ } = e; }; }
use driftless_protocol::committee::MAX_SEATS as _;
use driftless_protocol::committee::Committee as _;
use driftless_protocol::election::Committees as _;
use driftless_protocol::manifest::Extensions as _;
use driftless_protocol::membership::Progress as _;
use driftless_protocol::transition::Computed as _;
use driftless_protocol::transition::JOIN_AGE as _;
use driftless_protocol::positions::Positions as _;
use driftless_protocol::worker::Perturbation as _;
use driftless_protocol::consensus::WalRecord as _;
fn e1485() { use driftless_protocol::consensus::WalRecord as E; |e| match e { E::Entered{..} | E::Proposal{..} | E::Vote{..} | E::Timeout{..} | E::OwnProposal{..} | E::OwnVote{..} => () }; }
use driftless_protocol::consensus::Consensus as _;
use driftless_protocol::catch_up::OfferError as _;
fn e1487() { use driftless_protocol::catch_up::OfferError as E; |e| match e { E::NotNewer{..} | E::NotCertified{..} | E::Digest{..} | E::Malformed{..} | E::NeedsUpdate{..} => () }; }
use driftless_protocol::catch_up::certifiers as _;
use driftless_protocol::wire::limits::INLINE as _;
use driftless_protocol::wire::credit::Credit as _;
fn s1490() { use driftless_protocol::wire::credit::Credit as E; |e| { let E { height:_, totals:_ } = e; }; }
use driftless_compute::huggingface::Omission as _;
fn e1491() { use driftless_compute::huggingface::Omission as E; |e| match e { E::Message{..} | E::Reasoning{..} | E::ToolCall{..} | E::Tools{..} => () }; }
use driftless_compute::huggingface::Rendered as _;
fn s1492() { use driftless_compute::huggingface::Rendered as E; |e| { let E { text:_, learned:_, omitted:_ } = e; }; }
use driftless_presets::external::MORE_ROUNDS as _;
use driftless_network::blobs::bench::Options as _;
use driftless_network::control::InvalidProxy as _;
use driftless_network::disk_use::sync_folder as _;
use driftless::daemon::local_socket::VERSION as _;
use driftless::daemon::local_socket::Request as _;
use driftless::engine::thread::ComputeWorker as _;
use driftless::founding::tables::record_clip as _;
use driftless::compute_worker::ComputeWorker as _;
use driftless_sim::commands::search::Numbers as _;
use driftless_sim::commands::sweep::run_with as _;
use driftless_sim::commands::table::run_with as _;
use driftless_protocol::agreed::block::Change as _;
use driftless_protocol::agreed::block::Roster as _;
use driftless_protocol::method::threads::Task as _;
use driftless_protocol::archive::SegmentError as _;
use driftless_protocol::archive::read_segment as _;
use driftless_protocol::block::CertifiedBlock as _;
use driftless_protocol::committee::QuorumRule as _;
use driftless_protocol::coordination::seconds as _;
use driftless_protocol::manifest::Accompanied as _;
use driftless_protocol::manifest::TABLE_RULES as _;
use driftless_protocol::transition::Federated as _;
use driftless_protocol::transition::blob_root as _;
use driftless_protocol::transition::LEAVE_AGE as _;
use driftless_protocol::transition::continues as _;
use driftless_protocol::worker::EngineFailure as _;
use driftless_protocol::catch_up::AssembleJob as _;
use driftless_protocol::catch_up::check_offer as _;
use driftless_protocol::wire::limits::MESSAGE as _;
use driftless_protocol::wire::limits::COUNTED as _;
use driftless_protocol::wire::limits::SAMPLES as _;
use driftless_protocol::wire::limits::MIRRORS as _;
use driftless::cli::commands::new::PacingName as _;
use driftless::daemon::local_socket::Question as _;
use driftless::daemon::local_socket::AskError as _;
use driftless::engine::parameters::from_state as _;
use driftless::founding::succession::found_on as _;
use driftless_sim::commands::sweep::Arguments as _;
fn s1531() { use driftless_sim::commands::sweep::Arguments as E; |e| { let E { scenario:_, vary:_, out:_, threads:_, json:_ } = e; }; }
use driftless_sim::commands::table::ef21::run as _;
use driftless_protocol::basics::holdings::Tell as _;
use driftless_protocol::basics::mutant::Mutant as _;
use driftless_protocol::planner::plan_of_blobs as _;
use driftless_protocol::session::credit::Total as _;
use driftless_protocol::election::silent_seats as _;
use driftless_protocol::invitation::Invitation as _;
use driftless_protocol::manifest::STRICT_RULES as _;
use driftless_protocol::membership::Extensions as _;
use driftless_protocol::membership::LeaseRules as _;
use driftless_protocol::membership::Attendance as _;
use driftless_protocol::membership::Federation as _;
use driftless_protocol::transition::is_revoked as _;
use driftless_protocol::transition::may_invite as _;
use driftless_protocol::genesis::genesis_outer as _;
use driftless_protocol::worker::perturbed_loss as _;
use driftless_protocol::consensus::MAX_ATTEMPT as _;
use driftless_protocol::consensus::ReplayError as _;
fn e1549() { use driftless_protocol::consensus::ReplayError as E; |e| match e { E::AlreadyEntered{..} | E::Ahead{..} | E::Foreign{..} | E::NoBody{..} | E::Mismatch{..} | E::Unexplained{..} => () }; }
use driftless_protocol::schedule::grace::Grace as _;
use driftless_tables::preparation::for_session as _;
use driftless::cli::commands::guests::RoleName as _;
use driftless::cli::settings::NetworkArguments as _;
use driftless_sim::commands::record::Arguments as _;
fn s1554() { use driftless_sim::commands::record::Arguments as E; |e| { let E { session:_, out:_, json:_ } = e; }; }
use driftless_sim::commands::replay::Arguments as _;
fn s1555() { use driftless_sim::commands::replay::Arguments as E; |e| { let E { session:_, threads:_, certificates:_, json:_ } = e; }; }
use driftless_sim::commands::run::ExtraOptions as _;
use driftless_sim::commands::search::Arguments as _;
fn s1557() { use driftless_sim::commands::search::Arguments as E; |e| { let E { seeds:_, first_seed:_, threads:_, peers:_, faults:_, wishes:_, tokens:_, json:_ } = e; }; }
use driftless_sim::commands::table::chaos::run as _;
use driftless_sim::commands::table::worth::run as _;
use driftless_sim::commands::traces::Arguments as _;
fn s1560() { use driftless_sim::commands::traces::Arguments as E; |e| { let E { seeds:_, json:_ } = e; }; }
use driftless_sim::session_folder::FolderError as _;
fn e1561() { use driftless_sim::session_folder::FolderError as E; |e| match e { E::NoSession{..} | E::Several{..} | E::File{..} | E::Manifest{..} | E::Segment{..} | E::Chain{..} => () }; }
use driftless_protocol::agreed::block::RoundKey as _;
use driftless_protocol::planner::averaging_time as _;
use driftless_protocol::session::credit::Credit as _;
use driftless_protocol::manifest::text::explain as _;
use driftless_protocol::manifest::MissingValues as _;
use driftless_protocol::manifest::ManifestError as _;
use driftless_protocol::membership::Declaration as _;
fn s1568() { use driftless_protocol::membership::Declaration as E; |e| { let E { height:_, noise:_, converged:_ } = e; }; }
use driftless_protocol::membership::MAX_MEMBERS as _;
use driftless_protocol::membership::ControlPage as _;
use driftless_protocol::transition::Aggregation as _;
use driftless_protocol::transition::check_guest as _;
use driftless_protocol::masking::combine_shares as _;
use driftless_protocol::training::SavedTraining as _;
use driftless_protocol::wire::limits::ADDRESSES as _;
use driftless_compute::huggingface::config_json as _;
use driftless_compute::huggingface::MappedModel as _;
use driftless_compute::sequences::is_token_file as _;
use driftless_tables::preparation::OtherSamples as _;
use driftless_presets::tuning::scale_with_peers as _;
use driftless_network::blobs::bench::BenchError as _;
use driftless::cli::commands::new::NewArguments as _;
use driftless::cli::commands::run::RunArguments as _;
use driftless::engine::parameters::to_fragments as _;
use driftless_sim::commands::table::digits::run as _;
use driftless_protocol::basics::mutant::ARE_HERE as _;
use driftless_protocol::method::masking::Keyring as _;
use driftless_protocol::method::threads::Threads as _;
fn s1588() { use driftless_protocol::method::threads::Threads as E; |e| { let E { count:_, run:_ } = e; }; }
use driftless_protocol::planner::ShortenedPeriod as _;
use driftless_protocol::archive::whole_record_in as _;
use driftless_protocol::manifest::SignedManifest as _;
use driftless_protocol::manifest::DeadlineBounds as _;
use driftless_protocol::membership::MISSED_LIMIT as _;
use driftless_protocol::transition::CandidateJob as _;
use driftless_protocol::transition::check_change as _;
use driftless_protocol::transition::check_ticket as _;
use driftless_protocol::consensus::PAST_ATTEMPTS as _;
use driftless_protocol::consensus::StatementKind as _;
fn e1598() { use driftless_protocol::consensus::StatementKind as E; |e| match e { E::Proposal{..} | E::Prevote{..} | E::Precommit{..} => () }; }
use driftless_protocol::schedule::writes::Writes as _;
use driftless_compute::huggingface::Quantization as _;
fn e1600() { use driftless_compute::huggingface::Quantization as E; |e| match e { E::Int8{..} | E::Nf4{..} => () }; }
use driftless_compute::huggingface::with_context as _;
use driftless_presets::tables::with_longer_steps as _;
use driftless::cli::commands::export::NumberType as _;
use driftless::founding::succession::read_parent as _;
use driftless_sim::commands::sweep::ExtraOptions as _;
use driftless_sim::commands::table::methods::run as _;
use driftless_sim::commands::table::traffic::run as _;
use driftless_sim::session_folder::SessionFolder as _;
fn s1608() { use driftless_sim::session_folder::SessionFolder as E; |e| { let E { path:_, charter:_, chain:_ } = e; }; }
use driftless_protocol::agreed::membership::Noise as _;
use driftless_protocol::basics::holdings::Holding as _;
use driftless_protocol::planner::LARGE_CHECKPOINT as _;
use driftless_protocol::committee::CommitteeError as _;
use driftless_protocol::membership::ScheduleStart as _;
fn s1613() { use driftless_protocol::membership::ScheduleStart as E; |e| { let E { height:_, tokens:_ } = e; }; }
use driftless_protocol::transition::check_invited as _;
use driftless_protocol::genesis::genesis_fragment as _;
use driftless_protocol::wire::credit::DisplayName as _;
fn s1616() { use driftless_protocol::wire::credit::DisplayName as E; |e| { let E { serial:_, text:_ } = e; }; }
use driftless_compute::huggingface::export_merged as _;
use driftless_tables::preparation::load_tokenizer as _;
use driftless::cli::commands::bench::BenchCommand as _;
use driftless::cli::commands::chat::ChatArguments as _;
use driftless::cli::commands::eval::EvalArguments as _;
use driftless::cli::commands::join::JoinArguments as _;
use driftless::cli::commands::peer::PeerArguments as _;
use driftless::cli::commands::plan::PlanArguments as _;
use driftless_sim::commands::table::fedhyper::run as _;
use driftless_sim::commands::table::learning::run as _;
use driftless_sim::commands::table::one_byte::run as _;
use driftless_protocol::agreed::manifest::Extended as _;
use driftless_protocol::agreed::manifest::Features as _;
use driftless_protocol::agreed::membership::Strict as _;
use driftless_protocol::method::masking::threshold as _;
use driftless_protocol::coordination::Coordination as _;
use driftless_protocol::manifest::EXTENSIBLE_RULES as _;
use driftless_protocol::membership::NEWCOMER_SLOTS as _;
use driftless_protocol::transition::CandidateError as _;
use driftless_protocol::worker::encoded_difference as _;
use driftless_protocol::consensus::ConsensusOutput as _;
fn e1637() { use driftless_protocol::consensus::ConsensusOutput as E; |e| match e { E::Persist{..} | E::Broadcast{..} | E::Tell{..} | E::NeedBlock{..} | E::CheckBlock{..} | E::Decided{..} | E::Evidence{..} | E::Entered{..} | E::KeyInUseElsewhere{..} => () }; }
use driftless_protocol::consensus::FUTURE_ATTEMPTS as _;
use driftless_protocol::schedule::cadence::Cadence as _;
use driftless_protocol::wire::limits::STATED_VOTES as _;
use driftless_compute::huggingface::find_tokenizer as _;
use driftless_compute::huggingface::listed_weights as _;
use driftless_tables::preparation::sharding::write as _;
use driftless::cli::commands::new::table::GapsName as _;
use driftless::founding::tables::with_longer_steps as _;
use driftless_sim::commands::table::federated::run as _;
use driftless_protocol::invitation::InvitationError as _;
use driftless::cli::commands::audit::AuditArguments as _;
use driftless::cli::commands::bench::BenchArguments as _;
use driftless::cli::commands::manuals::ManArguments as _;
fn s1650() { use driftless::cli::commands::manuals::ManArguments as E; |e| { let E { out:_ } = e; }; }
use driftless_sim::commands::replay_fedcompass::run as _;
use driftless_sim::commands::table::ef21::Arguments as _;
fn s1652() { use driftless_sim::commands::table::ef21::Arguments as E; |e| { let E { json:_, rows:_, seed:_ } = e; }; }
use driftless_protocol::agreed::block::ChangeRequest as _;
use driftless_protocol::agreed::manifest::Extensions as _;
use driftless_protocol::agreed::transition::Computed as _;
use driftless_protocol::session::message::Validation as _;
use driftless_protocol::session::credit::DisplayName as _;
use driftless_protocol::transition::check_revocation as _;
use driftless_protocol::consensus::EVIDENCE_PER_SEAT as _;
use driftless::cli::commands::sessions::EndArguments as _;
use driftless::founding::succession::SuccessionError as _;
use driftless_sim::commands::table::chaos::Arguments as _;
fn s1662() { use driftless_sim::commands::table::chaos::Arguments as E; |e| { let E { json:_, peers:_, minutes:_, seed:_, lasting:_, decoupled:_, method:_, threads:_ } = e; }; }
use driftless_sim::commands::table::utilization::run as _;
use driftless_sim::commands::table::worth::Arguments as _;
use driftless_protocol::membership::MAX_CONTROL_BYTES as _;
use driftless_tables::preparation::sharding::is_large as _;
use driftless::cli::commands::export::ExportArguments as _;
use driftless::cli::commands::guests::InviteArguments as _;
use driftless::cli::commands::guests::RevokeArguments as _;
use driftless::cli::commands::import::ImportArguments as _;
use driftless::cli::commands::sample::SampleArguments as _;
use driftless::cli::commands::verify::VerifyArguments as _;
use driftless_sim::commands::table::digits::Arguments as _;
fn s1673() { use driftless_sim::commands::table::digits::Arguments as E; |e| { let E { choice:_, periods:_ } = e; }; }
use driftless_sim::commands::table::methods::run_with as _;
use driftless_protocol::agreed::membership::Extensions as _;
use driftless_protocol::agreed::transition::is_revoked as _;
use driftless_protocol::agreed::transition::may_invite as _;
use driftless_protocol::session::collect::grace::Grace as _;
use driftless_protocol::session::collect::slots::Slots as _;
use driftless_protocol::session::follow::catch_up::Ask as _;
use driftless_protocol::session::one_byte::batch::List as _;
use driftless_protocol::session::one_byte::batch::Step as _;
use driftless_protocol::identity::SIGNATURES_ARE_CHEAP as _;
use driftless_protocol::wire::limits::BLOCKS_PER_REPLY as _;
use driftless_protocol::wire::limits::SERVED_DOWNLOADS as _;
use driftless_compute::huggingface::unsupported_format as _;
use driftless::cli::commands::sessions::ResetArguments as _;
use driftless::founding::succession::SuccessionOptions as _;
use driftless_sim::commands::table::methods::Arguments as _;
fn s1689() { use driftless_sim::commands::table::methods::Arguments as E; |e| { let E { choice:_, tokens:_, grid:_, model:_, data:_, results:_, figure:_ } = e; }; }
use driftless_sim::commands::table::traffic::Arguments as _;
fn s1690() { use driftless_sim::commands::table::traffic::Arguments as E; |e| { let E { json:_ } = e; }; }
use driftless_protocol::agreed::membership::Declaration as _;
use driftless_protocol::method::masking::combine_shares as _;
use driftless_protocol::session::collect::slots::Ground as _;
use driftless_protocol::session::follow::writes::Writes as _;
use driftless_protocol::session::message::credit::Total as _;
use driftless_protocol::session::one_byte::batch::Batch as _;
use driftless_protocol::manifest::text::span::serialize as _;
use driftless_tables::preparation::sharding::is_sharded as _;
use driftless::cli::commands::bench::BenchSlotArguments as _;
use driftless::cli::commands::history::HistoryArguments as _;
use driftless::cli::commands::members::MembersArguments as _;
use driftless::cli::commands::predict::PredictArguments as _;
use driftless::cli::commands::preview::PreviewArguments as _;
use driftless::cli::commands::sessions::SessionArgument as _;
use driftless::cli::commands::sessions::ResumeArguments as _;
use driftless_sim::commands::table::fedhyper::Arguments as _;
fn s1706() { use driftless_sim::commands::table::fedhyper::Arguments as E; |e| { let E { choice:_ } = e; }; }
use driftless_sim::commands::table::learning::Arguments as _;
fn s1707() { use driftless_sim::commands::table::learning::Arguments as E; |e| { let E { choice:_, tokens:_, warm_up:_ } = e; }; }
use driftless_sim::commands::table::one_byte::Arguments as _;
fn s1708() { use driftless_sim::commands::table::one_byte::Arguments as E; |e| { let E { choice:_, grid:_ } = e; }; }
use driftless_protocol::agreed::limits::SERVED_DOWNLOADS as _;
use driftless_protocol::agreed::transition::check_change as _;
use driftless_protocol::session::collect::slots::Verdict as _;
use driftless_protocol::session::message::credit::Credit as _;
use driftless_protocol::session::one_byte::batch::Audits as _;
use driftless_presets::external::add_statistics_fragment as _;
use driftless::cli::commands::bench::BenchBlobsArguments as _;
use driftless::cli::commands::bench::ServeBlobsArguments as _;
use driftless::cli::commands::new::table::TableArguments as _;
use driftless_sim::commands::table::federated::Arguments as _;
fn s1718() { use driftless_sim::commands::table::federated::Arguments as E; |e| { let E { choice:_ } = e; }; }
use driftless_protocol::agreed::membership::ScheduleStart as _;
use driftless_protocol::agreed::transition::check_invited as _;
use driftless_protocol::session::decide::consensus::Seats as _;
use driftless_protocol::session::decide::consensus::Timer as _;
use driftless_protocol::session::follow::cadence::Cadence as _;
use driftless_protocol::manifest::text::span::deserialize as _;
use driftless::cli::commands::identity::IdentityArguments as _;
use driftless_sim::commands::replay_fedcompass::Arguments as _;
fn s1726() { use driftless_sim::commands::replay_fedcompass::Arguments as E; |e| { let E { trace:_, json:_ } = e; }; }
use driftless_protocol::session::follow::catch_up::CatchUp as _;
use driftless_protocol::wire::limits::STATED_ANNOUNCEMENTS as _;
use driftless_protocol::wire::limits::INCOMING_CONNECTIONS as _;
use driftless_sim::commands::table::utilization::Arguments as _;
fn s1730() { use driftless_sim::commands::table::utilization::Arguments as E; |e| { let E { bits:_, few_bits:_, json:_ } = e; }; }
use driftless::cli::commands::manuals::CompletionsArguments as _;
fn s1731() { use driftless::cli::commands::manuals::CompletionsArguments as E; |e| { let E { shell:_ } = e; }; }
use driftless_protocol::agreed::limits::INCOMING_CONNECTIONS as _;
use driftless_protocol::agreed::transition::check_revocation as _;
use driftless_protocol::session::decide::consensus::Timeouts as _;
use driftless_compute::huggingface::export_adapters_and_rows as _;
use driftless_protocol::session::decide::consensus::WalRecord as _;
use driftless_protocol::session::decide::consensus::Consensus as _;
use driftless_protocol::session::follow::catch_up::OfferError as _;
use driftless_protocol::session::follow::catch_up::certifiers as _;
use driftless_protocol::session::message::credit::DisplayName as _;
use driftless_protocol::basics::verified::cache_on_this_thread as _;
use driftless_protocol::session::follow::catch_up::AssembleJob as _;
use driftless_protocol::session::follow::catch_up::check_offer as _;
use driftless_protocol::schedule::deadlines::DeadlineEstimator as _;
use driftless_protocol::session::contribute::worker::saved_with as _;
use driftless_protocol::session::decide::consensus::MAX_ATTEMPT as _;
use driftless_protocol::session::decide::consensus::ReplayError as _;
use driftless_protocol::session::contribute::worker::loaded_with as _;
use driftless_protocol::session::decide::consensus::PAST_ATTEMPTS as _;
use driftless_protocol::session::decide::consensus::StatementKind as _;
use driftless_protocol::session::decide::consensus::ConsensusOutput as _;
use driftless_protocol::session::decide::consensus::FUTURE_ATTEMPTS as _;
use driftless_protocol::session::decide::consensus::EVIDENCE_PER_SEAT as _;
use driftless_protocol::session::collect::deadlines::DeadlineEstimator as _;