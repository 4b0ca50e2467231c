//! Sends this member's declaration to the voters until a block has it.

use crate::agreed::block::Height;
use crate::agreed::membership::{Declaration, Noise};
use crate::basics::identity::Domain;
use crate::basics::time::{Span, Time};
use crate::session::context::Context;
use crate::session::decide::pending::Pending;
use crate::session::message::Message;
use crate::session::readiness::Readiness;

/// The interval at which a declaration that is not in a block yet is resent.
const AGAIN: Span = Span::seconds(2);

/// What this peer wants the chain to say about it.
#[derive(Default)]
pub(in crate::session) struct Declaring {
    pub noise: Option<Noise>,
    /// Whether it found that validation has converged, or its user asked to train on, and at which height. A later restart of
    /// the schedule voids both.
    verdict: Option<(bool, Height)>,
    next: Time,
}

impl Declaring {
    pub(crate) fn conclude(&mut self, cx: &Context, converged: bool) {
        (self.verdict, self.next) = (Some((converged, cx.height())), Time::default());
    }

    /// The declaration to make, if the chain does not have it yet.
    fn due(&self, cx: &Context, readiness: Readiness) -> Option<Declaration> {
        if !cx.charter.features.declarations || !cx.is_member() || !readiness.may_sign() || cx.is_complete() {
            return None;
        }
        let control = &cx.state.control;
        let known = control.declaration(&cx.me).unwrap_or_default();
        let verdict = self.verdict.filter(|(_, at)| *at >= control.schedule_start().height);
        let converged = match (verdict, control.has_converged()) {
            _ if known.noise != self.noise => false,
            (Some((true, _)), false) if !known.converged && self.noise.is_none() => true,
            (Some((false, _)), true) => false,
            _ => return None,
        };
        Some(Declaration { height: cx.height(), noise: self.noise, converged })
    }

    pub(crate) fn declare(
        &mut self,
        now: Time,
        cx: &mut Context,
        readiness: Readiness,
        pending: &mut Pending,
    ) {
        let Some(declaration) = self.due(cx, readiness).filter(|_| now >= self.next) else { return };
        self.next = now + AGAIN;
        let signed = cx.signer.seal(Domain::Declaration, cx.scope(), declaration);
        pending.declaration_received(cx, signed.clone());
        cx.send(cx.other_voters(), Message::Declare(signed));
    }

    pub(crate) fn timeout(&self, cx: &Context, readiness: Readiness) -> Option<Time> {
        self.due(cx, readiness).map(|_| self.next)
    }
}
