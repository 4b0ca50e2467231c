//! The fields of a manifest. A new one is a further entry of the second list, with the version of the next release.

use super::encoding::manifest;
use super::{
    Admission, Data, DataFile, DeadlineBounds, FastRounds, HeldOut, Origin, Pacing, PlannedLink, Recipe,
    TimedRounds, Training,
};
use crate::agreed::committee::Committee;
use crate::basics::identity::{Hash, PeerKey};
use crate::basics::time::Span;
use crate::method::{Clip, Combine, Method};
use crate::model::Model;

manifest! {
    // Every session has these.
    {
        /// A human-readable name of 1 to 64 bytes.
        pub name: String,
        /// The version of the state transition rules.
        pub rules: u32,
        /// The model to train.
        pub model: Model,
        /// The `tokenizer.json`; `None` for bytes.
        pub tokenizer: Option<DataFile>,
        /// The seed of the initial weights and of the sample order.
        pub seed: [u8; 32],
        /// The digest of the genesis state, which the creator fills in.
        pub genesis: Hash,
        /// The source of the genesis state.
        pub origin: Origin,
        /// Standard deviation of the initial weights.
        pub init_scale: f32,
        /// The distributed training method.
        pub method: Method,
        /// The hyperparameters of local training.
        pub training: Training,
        /// How many steps a slot has.
        pub pacing: Pacing,
        /// The voters.
        pub committee: Committee,
        /// Which peers may join.
        pub admission: Admission,
        /// The dataset.
        pub data: Data,
        /// Counted tokens at which the session ends.
        pub stop_at: Option<u64>,
        /// Bounds of a slot's deadline.
        pub deadline: DeadlineBounds,
        /// An empty block is made when no slot closed for this long.
        pub heartbeat: Span,
        /// The number of slots after which a lease expires.
        pub max_lag: u32,
        /// The largest number of contributors selected per slot.
        pub max_contributors: u16,
        /// Heights between two snapshots.
        pub snapshot_every: u32,
        /// Norm clipping of contributions; off if members are trusted.
        pub clip: Option<Clip>,
        /// The aggregation rule.
        pub combine: Combine,
        /// The minimum bandwidth that a peer needs, in bytes per second.
        pub slowest_link: u64,
    }
    // These are its extensions, which need rules 7. The default of each means that the session does not use it.
    {
        /// Gives sessions with the same seed, creator and settings different IDs.
        #[since(0, 1, 0)]
        pub nonce: Option<Hash>,
        /// A lone contributor waits for each certificate before it trains on, so that its result does not depend on timing.
        #[since(0, 1, 0)]
        pub repeatable: bool,
        /// The outer step is longer the less a slot's updates agree, and so grows with their number.
        #[since(0, 2, 0)]
        pub outer_gain: bool,
        /// The learning rate stays at its peak, and falls linearly over this last share of the schedule, instead of following a cosine.
        #[since(0, 2, 0)]
        pub cooldown: Option<f32>,
        /// The decay of AdamW's first moment, if it is not 0.9.
        #[since(0, 2, 0)]
        pub beta1: Option<f32>,
        /// The decay of AdamW's second moment, if it is not 0.99.
        #[since(0, 2, 0)]
        pub beta2: Option<f32>,
        /// The learning rates are multiplied by the number of selected contributors, up to this factor.
        #[since(0, 2, 0)]
        pub rate_scaling: Option<u16>,
        /// The key that may change the running session, until it hands that right on.
        #[since(0, 2, 0)]
        pub owner: Option<PeerKey>,
        /// The frequency of each class of a table. The predicted class is then the one whose probability is highest relative to it.
        #[since(0, 2, 0)]
        pub class_shares: Option<Vec<f32>>,
        /// The last this many values of an external model are running statistics. With several fragments they are the last one, which
        /// is averaged exactly, without the codec and the outer step.
        #[since(0, 2, 0)]
        pub statistics: u64,
        /// Where on the Hugging Face Hub the dataset is from, with the commits. Peers do not download from there.
        #[since(0, 2, 0)]
        pub hub_datasets: Option<Vec<String>>,
        /// A contributor uploads its update to two voters, which forward it to the others.
        #[since(0, 2, 0)]
        pub forwarding: bool,
        /// See [`Features::full_work`](super::Features::full_work).
        #[since(0, 3, 0)]
        pub full_work: bool,
        /// See [`Features::timed_rounds`](super::Features::timed_rounds).
        #[since(0, 3, 0)]
        pub timed_rounds: Option<TimedRounds>,
        /// The number of equally fast members that the learning rates are for. With more or fewer, members adjust them.
        #[since(0, 3, 0)]
        pub tuned_for: Option<u16>,
        /// Training starts once this many members have joined.
        #[since(0, 3, 0)]
        pub min_members: u16,
        /// With [`Data::Private`](super::Data::Private), a site's weight is its number of samples, up to this many.
        #[since(0, 3, 0)]
        pub max_site_weight: Option<u32>,
        /// The samples of one epoch, by the creator's estimate, if each site has a dataset of its own.
        #[since(0, 3, 0)]
        pub epoch_samples: Option<u64>,
        /// See [`Features::recovery`](super::Features::recovery).
        #[since(0, 3, 0)]
        pub recovery: bool,
        /// The most seats of an elected committee, if that is not 16.
        #[since(0, 3, 0)]
        pub seats: Option<u8>,
        /// Members measure their upload bandwidth, and the fastest candidates get the seats. Voters that are much faster than the
        /// members forward the updates and serve the results.
        #[since(0, 3, 0)]
        pub fast_voters: bool,
        /// The finer codecs and shorter rounds of the slots that open while fast voters serve the results.
        #[since(0, 3, 0)]
        pub fast_rounds: Option<FastRounds>,
        /// See [`Features::reserves`](super::Features::reserves).
        #[since(0, 3, 0)]
        pub reserves: bool,
        /// Muon's momentum, if it is not 0.95.
        #[since(0, 3, 0)]
        pub muon_momentum: Option<f32>,
        /// With TernLoCo, members train ahead of the outer parameters, by about this many outer steps per round of delay.
        #[since(0, 3, 0)]
        pub lookahead: Option<f32>,
        /// Over this first share of the schedule, the outer gain grows from 1 to its value, and the factor of `tuned_for` from one
        /// over the number of members.
        #[since(0, 3, 0)]
        pub crowd_warmup: Option<f32>,
        /// The link that the session is planned for. Its blocks come no faster than members with this link can follow.
        #[since(0, 4, 0)]
        pub planned_link: Option<PlannedLink>,
        /// See [`Features::invited_readers`](super::Features::invited_readers).
        #[since(0, 4, 0)]
        pub invited_readers: bool,
        /// See [`Features::pooled_epochs`](super::Features::pooled_epochs).
        #[since(0, 4, 0)]
        pub pooled_epochs: bool,
        /// Under secure aggregation, running statistics have the whole range of f32. `drift_correction` implies this.
        #[since(0, 4, 0)]
        pub wide_statistics: bool,
        /// The metric of a script that chooses the best state, if that is not the loss.
        #[since(0, 4, 0)]
        pub best_metric: Option<String>,
        /// Whether a higher value of that metric is better.
        #[since(0, 4, 0)]
        pub maximize: bool,
        /// The owner ends a script's session after this many validations without a better state.
        #[since(0, 4, 0)]
        pub patience: u16,
        /// Updates also carry their sites' mean gradients, for this many trained values. See [`Manifest::gradients`].
        #[since(0, 4, 0)]
        pub drift_correction: Option<u64>,
        /// See [`Features::flexible_steps`](super::Features::flexible_steps).
        #[since(0, 4, 0)]
        pub flexible_steps: bool,
        /// The licences and the further vocabulary files of a pretrained model, which its exports get.
        #[since(0, 4, 0)]
        pub copied_files: Option<DataFile>,
        /// What is held out of a language model's dataset, if that is not its last tenth.
        #[since(0, 5, 0)]
        pub validation: Option<HeldOut>,
        /// With `drift_correction`, a gradient counts with at most a few times the length of the others. See `method/drift.rs`.
        #[since(0, 5, 0)]
        pub bounded_gradients: bool,
        /// Where on the Hugging Face Hub the pretrained model is from, as `OWNER/NAME@COMMIT`. Only its hash decides what peers accept.
        #[since(0, 5, 0)]
        pub hub_model: Option<String>,
        /// With LoRA, the adapters start from the origin's pages, not from the seed.
        #[since(0, 5, 0)]
        pub imported_adapters: bool,
        /// How peers build an external model from a pretrained one, so that they need no script.
        #[since(0, 5, 0)]
        pub recipe: Option<Recipe>,
        /// See [`Features::revocable_readers`](super::Features::revocable_readers).
        #[since(0, 5, 0)]
        pub revocable_readers: bool,
        /// Streaming DiLoCo's merge keeps the steps that were taken during the exchange, whatever `alpha` is.
        #[since(0, 5, 0)]
        pub keeps_steps: bool,
        /// The factor of `tuned_for` is at most this instead of 2, and `crowd_warmup` starts it from 1.
        #[since(0, 5, 0)]
        pub max_retuning: Option<f32>,
        /// The table is read and split as under rules 5, because the model was trained that way by an earlier session.
        #[since(0, 6, 0)]
        pub old_table_reading: bool,
        /// With private data, the number of sites that the start needs is needed in every round.
        #[since(0, 6, 0)]
        pub keeps_minimum: bool,
        /// See [`Features::whole_rosters`](super::Features::whole_rosters).
        #[since(0, 6, 0)]
        pub whole_rosters: bool,
        /// A member that declares convergence also names the best state, so that all peers have the same result.
        #[since(0, 6, 0)]
        pub names_best: bool,
        /// Files are UTF-8 unless they or their user say otherwise. A table's comment lines and repeating forms are recognized, and
        /// its rows are split by their values instead of their inputs.
        #[since(0, 6, 0)]
        pub strict_reading: bool,
        /// An elected voter that withdraws its candidacy gives up its seat, if the others can do without it.
        #[since(0, 6, 0)]
        pub voters_resign: bool,
    }
}
