//! The charter: a validated manifest together with everything derived from it, such as the session id,
//! the layout and the genesis state.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::block::Slot;
use super::cache::Cache;
use super::coordination::Coordination;
use super::link_budget::LinkBudget;
use super::manifest::{Admission, DataFile, Features, Held, Manifest, ManifestError, Pacing};
use super::membership::{ControlPage, LeaseRules};
use super::own_step::OwnOuterStep;
use super::schedule::ScheduleSettings;
use super::state::{Array, Page, PageError, Shape, State};
use crate::basics::identity::{Hash, PeerKey};
use crate::basics::time::Span;
use crate::method::masking;
use crate::method::one_byte::{Opening, StepRule};
use crate::model::Model;
use crate::model::genesis::genesis_outer;
use crate::model::layout::Layout;

/// A checked manifest with what is derived from it once.
#[derive(Clone, Debug)]
pub struct Charter {
    /// The manifest.
    pub manifest: Manifest,
    /// Its hash: the session id, and the parent of block 1.
    pub session: Hash,
    /// How the model's tensors lie in fragments.
    pub layout: Layout,
    /// Number of values of each fragment.
    pub lengths: Vec<usize>,
    /// What the session does under its rules.
    pub features: Features,
    pub(crate) schedule: ScheduleSettings,
    pub(crate) link_budget: Option<LinkBudget>,
    pub(crate) cache: Cache,
    pub(crate) own_outer_step: Option<Arc<dyn OwnOuterStep>>,
}

impl Charter {
    /// Checks `manifest` and derives the rest.
    pub fn new(manifest: Manifest) -> Result<Charter, ManifestError> {
        manifest.check()?;
        let layout = manifest.layout();
        let lengths: Vec<usize> = layout.fragments.iter().map(|fragment| fragment.len as usize).collect();
        let (session, features) = (manifest.id(), manifest.features());
        let schedule = ScheduleSettings::new(&manifest, &features);
        let link_budget = LinkBudget::new(&manifest, &lengths);
        let (cache, own_outer_step) = (Cache::default(), None);
        Ok(Charter {
            session,
            manifest,
            layout,
            lengths,
            features,
            schedule,
            link_budget,
            cache,
            own_outer_step,
        })
    }

    /// Replaces the outer step. Only the simulator may call this, since all peers of a session must share the `step`.
    pub fn replace_outer_step(&mut self, step: Arc<dyn OwnOuterStep>) {
        self.own_outer_step = Some(step);
    }

    /// Paces the session for fragments with these numbers of values. The simulator's cost model trains a small stand-in for them.
    pub fn pace_for(&mut self, lengths: &[usize]) {
        self.link_budget = LinkBudget::new(&self.manifest, lengths);
    }

    /// A stream's part of a time that all streams take together.
    pub(crate) fn share_of(&self, stream: u16, round: Span) -> Span {
        let (own, all) = (self.lengths[usize::from(stream)], self.lengths.iter().sum::<usize>().max(1));
        Span((u128::from(round.0) * own as u128 / all as u128) as u64)
    }

    /// The genesis state of a session that starts from random parameters.
    ///
    /// Its digest is the manifest's `genesis` once the creator has filled that in.
    pub fn genesis_state(&self) -> State {
        let tensors = self.manifest.model.tensors();
        let outer = genesis_outer(self.manifest.seed, self.manifest.init_scale, &tensors, &self.layout);
        self.genesis_with(outer)
    }

    /// The genesis state with the given outer parameters, fragment by fragment.
    pub fn genesis_with(&self, outer: Vec<Vec<f32>>) -> State {
        let outer: Vec<Array> = outer.iter().map(|values| Array::new(values)).collect();
        State {
            control: self.genesis_control().into(),
            arrays: self.initial_arrays(&outer),
            estimates: BTreeMap::new(),
        }
    }

    /// The arrays with which training starts from these outer parameters.
    pub(super) fn initial_arrays(&self, outer: &[Array]) -> Vec<Vec<Array>> {
        let array = |array| match self.manifest.method.starts_as_outer(array) {
            true => outer.to_vec(),
            false => self.lengths.iter().map(|length| Array::new(&vec![0.0; *length])).collect(),
        };
        (0..self.manifest.arrays()).map(array).collect()
    }

    /// The page layout of a state.
    pub fn shape(&self) -> Shape {
        let method = &self.manifest.method;
        Shape { arrays: self.manifest.arrays(), lengths: self.lengths.clone(), estimates: method.estimates() }
    }

    /// The genesis state with all arrays read from the given pages; `read` returns a page with the given
    /// number of values. Any further pages hold gradient estimates, which are not inherited.
    pub fn genesis_of_pages(
        &self,
        roots: &[Hash],
        read: impl FnMut(Hash, usize) -> Result<Page, PageError>,
    ) -> Result<State, PageError> {
        let shape = self.shape();
        let roots = &roots[..roots.len().min(shape.array_sizes().len())];
        State::assemble(self.genesis_control(), &shape, roots, read)
    }

    /// The pages that the manifest's origin names, each with its number of values.
    pub fn origin_pages(&self) -> impl Iterator<Item = (Hash, usize)> {
        let roots = self.manifest.origin.pages();
        let sizes = match roots {
            [] => Vec::new(),
            _ => self.shape().array_sizes(),
        };
        roots.iter().copied().zip(sizes)
    }

    /// The files of the shared dataset.
    pub fn texts(&self) -> &[DataFile] {
        match self.manifest.data.held() {
            Held::ByAll { files, .. } => files,
            Held::ByEach { .. } => &[],
        }
    }

    /// The other files that a joiner needs: the tokenizer, the model's companion files, the base model
    /// for LoRA, and the initial parameters.
    pub fn beginnings(&self) -> Vec<DataFile> {
        let pages = self.origin_pages().map(|(root, values)| DataFile {
            name: "the parameters that it begins with".into(),
            root,
            length: values as u64 * 4,
        });
        let origin = &self.manifest.origin;
        let files = self.manifest.tokenizer.iter().chain(origin.companions()).chain(origin.base());
        files.cloned().chain(self.manifest.further_files()).chain(pages).collect()
    }

    /// The control page of height 0.
    pub fn genesis_control(&self) -> ControlPage {
        let done = self.manifest.origin.progress();
        let streams = self.manifest.method.fragments();
        let mut control = ControlPage::genesis_after(done, streams, self.initial_seats(), self.lease_rules());
        if self.features.extensions {
            control.use_extension_list();
        }
        if let Some(creator) = self.token_issuer() {
            control.set_group_size(creator, self.creator_group_size(), self.lease_rules());
        }
        let Some(method) = self.manifest.method.fedcompass() else { return control };
        let mut coordination = Coordination::default();
        if self.has_begun(&control) {
            let first_members = control.members.iter().map(|member| member.key);
            first_members.for_each(|key| coordination.schedule.join(&method.rules(), 0.0, key, 0));
        }
        control.coordination = Some(coordination);
        control
    }

    /// The number of ranks that the session's creator may train with.
    pub(crate) fn creator_group_size(&self) -> u16 {
        if let Model::External(shape) = self.manifest.model { shape.creator_group_size } else { 1 }
    }

    /// The initial voters, from the manifest.
    pub fn initial_seats(&self) -> Vec<PeerKey> {
        self.manifest.committee.initial_seats()
    }

    /// Votes needed out of `seats`.
    pub fn quorum(&self, seats: usize) -> usize {
        self.manifest.committee.quorum_rule().needed(seats)
    }

    /// Lease sizes. A lease covers one slot more than may be in flight, so that a peer keeps training
    /// while those are decided.
    pub(crate) fn lease_rules(&self) -> LeaseRules {
        self.leases_for(self.manifest.largest_steps())
    }

    /// The same for slots of this many steps.
    pub(super) fn leases_for(&self, steps: u32) -> LeaseRules {
        let window = self.manifest.method.window();
        let slot = steps.saturating_mul(self.manifest.training.batch);
        let slots = if self.manifest.data.is_private() { 0 } else { self.manifest.method.leased_slots() };
        let target = slot.saturating_mul(slots);
        LeaseRules { target, max_lag: self.manifest.max_lag, window, batch: self.manifest.training.batch }
    }

    /// Inner steps for a member's next slot: H, or its certified speed times the slot time.
    pub(crate) fn steps_for(&self, speed: u32) -> u32 {
        match self.manifest.pacing {
            Pacing::Uniform | Pacing::Decoupled { .. } => self.manifest.method.period(),
            Pacing::Proportional { slot_time, minimum, maximum } if speed > 0 => {
                let steps = u64::from(speed) * slot_time.as_millis() / 1_000_000;
                (steps.min(u64::from(maximum)) as u32).max(minimum)
            }
            Pacing::Proportional { .. } => self.manifest.method.period(),
        }
    }

    /// Whether contributions are counted yet. The manifest may require several sites to join first.
    pub(crate) fn has_begun(&self, control: &ControlPage) -> bool {
        self.awaited(control) == 0
    }

    /// Whether the owner has paused the session, or it waits for members. Slots that were open keep their contributions meanwhile.
    pub(crate) fn is_on_hold(&self, control: &ControlPage) -> bool {
        control.is_paused() || !self.has_begun(control)
    }

    /// Whether the session is not on hold, and has not converged.
    pub(crate) fn has_open_slots(&self, control: &ControlPage) -> bool {
        !self.is_on_hold(control) && !control.has_converged()
    }

    /// Whether tokens are counted per round, so that more sites do not end the session sooner.
    pub fn counts_rounds(&self) -> bool {
        self.manifest.data.site_settings().is_some() || self.manifest.method.is_asynchronous()
    }

    /// Members that have to join before anything is counted.
    pub(crate) fn awaited(&self, control: &ControlPage) -> usize {
        let together = match self.min_sites(control) {
            0 => self.manifest.required_members().into(),
            sites => sites,
        };
        let together = if self.is_masked() { together.max(masking::FEWEST) } else { together };
        let scheduled = control.coordination().into_iter().any(|known| !known.schedule.clients.is_empty());
        match scheduled || control.closed.iter().any(|closed| *closed > 0) {
            true => 0,
            false => together.saturating_sub(control.members.len()),
        }
    }

    /// The inputs of an open slot's batch of steps, to which `selected` members may contribute.
    pub(crate) fn opening(&self, state: &State, slot: Slot, selected: usize) -> Opening {
        Opening {
            base: state.base(&self.manifest.method, slot).digest(),
            ordinal: slot.ordinal,
            counted: state.control.counted_tokens,
            budget: self.manifest.training.budget_tokens,
            tokens: u64::from(self.manifest.training.batch) * self.tokens_per_sample(),
            drawn: selected,
        }
    }

    /// How the steps of a one-byte method move the parameters.
    pub(crate) fn step_rule(&self) -> StepRule {
        let is_flexible = self.features.flexible_steps;
        StepRule { is_flexible, trusts_members: is_flexible && self.manifest.admission != Admission::Open }
    }

    /// Tokens predicted per training sample.
    pub fn tokens_per_sample(&self) -> u64 {
        u64::from(self.manifest.model.context())
    }

    /// Whether only members and invited peers may receive the session's messages and data.
    pub fn is_closed(&self) -> bool {
        self.features.closed
    }

    /// Whether the session uses secure aggregation, which reveals only the sum of the contributions.
    pub fn is_masked(&self) -> bool {
        self.manifest.is_masked()
    }

    /// The usual length of a stream's results; zero if the mean is not encoded.
    pub(crate) fn result_bytes(&self, stream: u16) -> u64 {
        self.manifest
            .combine
            .encoding()
            .map_or(0, |encoding| encoding.bytes(self.lengths[usize::from(stream)]))
    }

    /// The key whose invitation a joiner needs; `None` in an open session.
    pub fn token_issuer(&self) -> Option<PeerKey> {
        match self.manifest.admission {
            Admission::Open => None,
            Admission::Invitation { issuer } => Some(issuer),
        }
    }
}
