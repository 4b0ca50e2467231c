//! What members declare about their own training from rules 6 on: the noise that they add, and that validation has stopped
//! improving. Neither can be verified.

use bincode::{Decode, Encode};

use super::ControlPage;
use crate::agreed::block::Height;
use crate::basics::identity::PeerKey;

/// A member's statement about its training.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Declaration {
    /// The height of the state at which it was made. Later statements replace earlier ones.
    pub height: Height,
    /// The member's differential privacy, if it has a budget.
    pub noise: Option<Noise>,
    /// Whether the validation loss has stopped improving.
    pub convergence: Convergence,
}

/// Whether the validation loss has stopped improving. The first two are encoded as `false` and `true` are.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Encode, Decode)]
pub enum Convergence {
    /// It has not.
    #[default]
    Pending,
    /// It has.
    Reached,
    /// It has, and the state of this height is the best.
    Best(Height),
}

impl Convergence {
    /// Whether it has.
    pub fn is_reached(self) -> bool {
        self != Convergence::Pending
    }
}

/// A member's differential privacy.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Noise {
    /// Whether the unit of privacy is one record, and not the whole site.
    pub per_record: bool,
    /// The bits of the budget's epsilon, an f32.
    pub epsilon: u32,
}

/// The latest start of the learning rate schedule.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub(crate) struct ScheduleStart {
    /// Its height.
    pub height: Height,
    /// The tokens that had been counted by then.
    pub tokens: u64,
}

/// The members' declarations, and what follows from them.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct Declarations {
    /// Ascending by key.
    members: Vec<(PeerKey, Declaration)>,
    start: ScheduleStart,
    convergence: Convergence,
}

impl ControlPage {
    fn declared(&self) -> Option<&Declarations> {
        self.declarations.as_ref()
    }

    /// The latest declaration of each member that has made one, ascending by key.
    pub fn declarations(&self) -> &[(PeerKey, Declaration)] {
        self.declared().map_or(&[], |declared| &declared.members)
    }

    /// A member's latest declaration.
    pub fn declaration(&self, key: &PeerKey) -> Option<Declaration> {
        let all = self.declarations();
        all.binary_search_by_key(key, |(member, _)| *member).ok().map(|at| all[at].1)
    }

    /// Whether training has stopped because the validation loss no longer improves.
    pub fn has_converged(&self) -> bool {
        self.declared().is_some_and(|declared| declared.convergence.is_reached())
    }

    /// The height of the state that the members found best, if training has stopped and they have named one.
    pub fn best_height(&self) -> Option<Height> {
        if let Convergence::Best(height) = self.declared()?.convergence { Some(height) } else { None }
    }

    /// Where the learning rate schedule began.
    pub(crate) fn schedule_start(&self) -> ScheduleStart {
        self.declared().map(|declared| declared.start).unwrap_or_default()
    }

    /// The tokens that have been counted since then.
    pub fn scheduled_tokens(&self) -> u64 {
        self.counted_tokens.saturating_sub(self.schedule_start().tokens)
    }

    fn change_declarations(&mut self, change: impl FnOnce(&mut Declarations)) {
        self.use_long_layout();
        change(self.declarations.get_or_insert_default());
    }

    pub(crate) fn declare(&mut self, key: PeerKey, declaration: Declaration) {
        self.change_declarations(|declared| {
            match declared.members.binary_search_by_key(&key, |(member, _)| *member) {
                Ok(at) => declared.members[at].1 = declaration,
                Err(at) => declared.members.insert(at, (key, declaration)),
            }
        });
    }

    pub(super) fn forget_declaration(&mut self, key: &PeerKey) {
        if self.declaration(key).is_some() {
            self.change_declarations(|declared| declared.members.retain(|(member, _)| member != key));
        }
    }

    /// Begins the learning rate schedule again, and voids all declarations of convergence.
    pub(crate) fn restart_schedule(&mut self) {
        let start = ScheduleStart { height: self.height, tokens: self.counted_tokens };
        self.change_declarations(|declared| {
            (declared.start, declared.convergence) = (start, Convergence::Pending);
            declared
                .members
                .iter_mut()
                .for_each(|(_, declaration)| declaration.convergence = Convergence::Pending);
        });
    }

    /// Whether a member has declared a privacy budget.
    pub fn has_privacy_budgets(&self) -> bool {
        self.declarations().iter().any(|(_, declaration)| declaration.noise.is_some())
    }

    /// Sets the counted tokens to an earlier count.
    pub(crate) fn rewind_schedule(&mut self, tokens: u64) {
        self.counted_tokens = tokens;
        self.rewind_sites(tokens);
        if self.schedule_start().tokens > tokens {
            self.change_declarations(|declared| declared.start.tokens = tokens);
        }
    }

    /// Stops training if at least half of the members that validate have declared convergence. Members with a privacy
    /// budget do not validate, since their verdict would carry no noise.
    pub(crate) fn note_convergence(&mut self) {
        let all = || self.declarations().iter().map(|(_, one)| one);
        let verdicts = || all().map(|one| one.convergence).filter(|verdict| verdict.is_reached());
        if 2 * verdicts().count() + all().filter(|one| one.noise.is_some()).count() < self.members.len() {
            return;
        }
        // Members that have missed a report may name another state. The latest of the commonest wins.
        if let Some(verdict) =
            verdicts().max_by_key(|one| (verdicts().filter(|other| other == one).count(), *one))
        {
            self.change_declarations(|declared| declared.convergence = verdict);
        }
    }
}
