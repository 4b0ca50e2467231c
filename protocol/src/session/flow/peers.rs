//! Handles peers that connect, disconnect and restart, and resends what they may have missed.

use crate::agreed::block::Height;
use crate::agreed::circle::Circle;
use crate::basics::identity::{PeerKey, Signed};
use crate::basics::time::Time;
use crate::session::Session;
use crate::session::context::MAX_IN_REACH;
use crate::session::decide::resets::pass_reset_on;
use crate::session::message::Message;

impl Session {
    /// Takes back what [`Session::circle`] returned before a restart.
    pub fn restore_circle(&mut self, statement: Signed<Circle>) {
        self.follow.ciphers.circle_received(&mut self.cx, statement);
    }

    pub(in crate::session) fn peer_connected(&mut self, now: Time, peer: PeerKey) {
        let room = self.cx.connected.len() < MAX_IN_REACH;
        if peer != self.cx.me && room && self.cx.connected.insert(peer) {
            self.decide.connected_at = now;
            self.introduce(peer);
        }
    }

    pub(in crate::session) fn peer_disconnected(&mut self, peer: PeerKey) {
        let Session { cx, collect, follow, restart, .. } = self;
        cx.connected.remove(&peer);
        // If two peers dial each other at once, one connection is closed, often before anything was sent
        // on it.
        if follow.catch_up.has_greeted(&peer) {
            collect.slots.went(peer);
        }
        collect.forget_link(cx, &peer);
        follow.catch_up.forget(&peer);
        follow.swarm.forget(&peer);
        restart.will_not_answer(&peer);
    }

    /// A voter does not wait for a new member to which it has no connection. The member may have disconnected before it was
    /// admitted, and this voter may have missed that.
    pub(super) fn note_absent_newcomers(&mut self, parent: Height) {
        let Session { cx, collect, .. } = self;
        if !cx.is_voter() {
            return;
        }
        let newcomers = cx.state.control.members.iter().filter(|member| member.joined > parent);
        for member in newcomers.filter(|member| member.key != cx.me && !cx.connected.contains(&member.key)) {
            collect.slots.note_absent(member.key);
        }
    }

    /// A peer restarted. Everything sent to its old process is lost, and messages from the new one may
    /// have arrived first.
    pub(in crate::session) fn peer_restarted(&mut self, peer: PeerKey) {
        self.follow.catch_up.will_not_answer(&peer);
        self.collect.slots.began_anew(peer);
        self.collect.masked.forget_key(&peer);
        self.collect.forget_slowness(&peer);
        self.follow.swarm.forget(&peer);
        if self.cx.connected.contains(&peer) {
            self.introduce(peer);
        }
    }

    fn introduce(&mut self, peer: PeerKey) {
        let Session { cx, contribute, decide, follow, restart, stepping, .. } = self;
        let height = restart.chain_end(cx);
        stepping.sends_again(cx, contribute.training.batch(), &peer);
        cx.send(vec![peer], Message::Head { height });
        restart.ask_for_statements(cx, peer);
        pass_reset_on(cx, vec![peer]);
        follow.ciphers.send_circle(cx, vec![peer]);
        if cx.voters().contains(&peer) {
            contribute.outgoing.resend_now();
            decide.elections.announce_presence(cx, restart.readiness(), vec![peer]);
            // A pause is announced again.
            self.participation.paused_at = None;
        }
    }

    /// Asks for what is missing and for membership.
    pub(in crate::session) fn ask_others_for_more(&mut self, now: Time) {
        self.announce_pause();
        let Session { cx, collect, decide, follow, restart, participation, .. } = self;
        if restart.may_ask(&follow.catch_up) {
            follow.ask_for_blocks(now, cx);
            follow.catch_up.measure_lag(now, cx.height());
            follow.fetch_ahead(cx, &mut collect.blobs);
            follow.fetch_pages(now, cx, &mut collect.blobs);
            participation.ask_to_join(now, cx, restart.readiness(), &mut decide.pending, &follow.catch_up);
            participation.ask_to_go(now, cx, restart.readiness(), &mut decide.pending);
            participation.ask_for_seat(now, cx, restart.readiness(), &mut decide.pending);
            participation.declaring.declare(now, cx, restart.readiness(), &mut decide.pending);
            participation.measuring.advance(now, cx, restart.readiness(), &mut decide.pending);
        }
    }

    /// Announces this peer's head, and resends whatever may have been lost.
    pub(in crate::session) fn beacon(&mut self, now: Time) {
        let Session { cx, decide, follow, restart, .. } = self;
        let Some(to) = follow.beacon_recipients(now, cx) else { return };
        let height = restart.chain_end(cx);
        cx.send(to.clone(), Message::Head { height });
        follow.ciphers.send_circle(cx, to);
        restart.ask_again(cx);
        let voters = cx.other_voters();
        // Without the current state, this peer cannot train, and may not know that it has been admitted.
        if restart.repair.needs_others() || restart.halted.is_some() {
            let slot = cx.state.control.next_slot();
            cx.send(voters.clone(), Message::DropOut { slot });
        }
        decide.elections.announce_presence(cx, restart.readiness(), voters);
        if cx.adopted_reset().is_some() {
            let all = cx.connected.iter().copied().collect();
            pass_reset_on(cx, all);
        }
    }
}
