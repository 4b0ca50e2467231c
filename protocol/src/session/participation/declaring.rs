//! Sends this member's declaration to the voters until a block has it.

use crate::agreed::block::Height;
use crate::agreed::membership::{Convergence, Declaration, Noise};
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
    verdict: Option<(Convergence, Height)>,
    next: Time,
}

impl Declaring {
    pub(crate) fn conclude(&mut self, cx: &Context, convergence: Convergence) {
        (self.verdict, self.next) = (Some((convergence, cx.height())), Time::default());
    }

    /// The declaration to make, if the chain does not have it yet.
    fn due(&self, cx: &Context, readiness: Readiness) -> Option<Declaration> {
        if !cx.charter.features.declarations || !cx.is_member() || !readiness.may_sign() || cx.is_complete() {
            return None;
        }
        let control = &cx.state.control;
        let known = control.declaration(&cx.me).unwrap_or_default();
        let verdict = self.verdict.filter(|(_, at)| *at >= control.schedule_start().height);
        let convergence = match (verdict.map(|(verdict, _)| verdict), control.has_converged()) {
            _ if known.noise != self.noise => Convergence::Pending,
            (Some(Convergence::Pending), true) => Convergence::Pending,
            (Some(verdict), false)
                if verdict.is_reached() && !known.convergence.is_reached() && self.noise.is_none() =>
            {
                verdict
            }
            _ => return None,
        };
        Some(Declaration { height: cx.height(), noise: self.noise, convergence })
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
