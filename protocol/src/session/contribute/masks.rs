//! A site's side of secure aggregation: its round key, its masks, and the shares that it reveals.
//!
//! A site does not trust the voters, who can certify any valid block, two chains, or a made-up snapshot. So it checks the
//! roster and the sum itself, and reveals shares for one sum per round. Its private round key exists in memory only. After
//! a restart it cannot reveal anything a second time, and no copy of its folder opens an earlier round.

use std::collections::BTreeSet;

use crate::agreed::block::{Block, Closing, Payload, Roster, RoundKey, Slot, Unmasking, Work};
use crate::agreed::transition::masked::{check_roster, fewest, summed, wanted_weight, weight};
use crate::basics::identity::{Domain, Hash, PeerKey, Signer};
use crate::basics::time::{Span, Time};
use crate::basics::wire;
use crate::method::masking::{Keyring, MAX_SITE_WEIGHT, Round, Sealed, Secret, derive, threshold};
use crate::session::context::Context;
use crate::session::message::Message;
use crate::session::readiness::Readiness;

/// How often a site repeats its current message to the voters.
const REPEAT: Span = Span::seconds(2);

/// This site's secrets, and what it has committed to.
#[derive(Default)]
pub(in crate::session) struct Masks {
    /// The source of round keys. It is replaced by its own hash after each use, so earlier keys cannot be derived from it.
    entropy: Option<Secret>,
    /// The only sites that this one lets its updates be summed with, including itself.
    expected: Option<BTreeSet<PeerKey>>,
    /// The private key for the open slot.
    round_key: Option<(Slot, Signer)>,
    /// The slot whose round key has masked an update, and has been erased for that reason.
    spent: Option<Slot>,
    /// The first valid sum seen for the latest slot: the only one for which shares are revealed.
    sum: Option<(Slot, Hash)>,
    repeat_at: Option<Time>,
    /// The last warning, so that it is not repeated for every block.
    warned: Option<String>,
}

impl Masks {
    pub(crate) fn seed(&mut self, entropy: Secret) {
        self.entropy = Some(entropy);
    }

    pub(crate) fn expect(&mut self, cx: &Context, keys: Option<&BTreeSet<PeerKey>>) {
        self.expected = keys.map(|keys| keys.iter().copied().chain([cx.me]).collect());
    }

    /// Adopts a new head.
    pub(crate) fn begin(&mut self, cx: &Context) {
        let slot = cx.state.control.next_slot();
        self.repeat_at = None;
        self.round_key.take_if(|(of, _)| *of != slot);
        if let Some(closing) = cx.state.control.gathered()
            && self.sum.is_none_or(|(seen, _)| seen < slot)
            && is_authentic(cx, closing)
        {
            self.sum = Some((slot, name_of_sum(cx, closing)));
        }
    }

    /// Why this site does not let its update be summed with these sites, if it does not.
    fn objection(&self, cx: &Context, sites: &[PeerKey]) -> Option<String> {
        if let Some(expected) = &self.expected
            && let Some(unknown) = sites.iter().find(|site| !expected.contains(site))
        {
            return Some(format!("site {unknown} takes part, and it is not one of the expected keys"));
        }
        // A voter has to be among the expected keys even if it does not train.
        let voters = cx.charter.initial_seats();
        let trains = |key: &&PeerKey| sites.contains(key) || !voters.contains(key);
        let needed = threshold(
            self.expected.iter().flatten().filter(trains).count().min(cx.charter.manifest.max_masked_sites()),
        );
        (sites.len() < needed)
            .then(|| format!("a round needs at least {needed} sites, and has {}", sites.len()))
    }

    /// Whether this site trains for a round for which these sites are sampled. If not, the user is told why.
    pub(crate) fn accepts_sample(
        &mut self,
        cx: &mut Context,
        readiness: Readiness,
        drawn: &[PeerKey],
    ) -> bool {
        if !cx.charter.is_masked() || !drawn.contains(&cx.me) {
            return true;
        }
        let Some(objection) = self.objection(cx, drawn) else { return true };
        if !readiness.replaying {
            self.warn_once(
                cx,
                format!("secure aggregation is waiting, and this site sends nothing: {objection}"),
            );
        }
        false
    }

    /// Tells the user about a round that was abandoned, or in which a weight was capped.
    pub(crate) fn applied(&mut self, cx: &mut Context, block: &Block) {
        match block.closings().next().filter(|_| cx.charter.is_masked()) {
            Some(closing) if closing.counted.is_empty() => {
                let text =
                    "a round of secure aggregation counted nothing, because too few sites completed it";
                self.warn_once(cx, text.into());
            }
            Some(closing)
                if closing
                    .counted
                    .iter()
                    .any(|counted| wanted_weight(&cx.charter, &counted.work) > MAX_SITE_WEIGHT) =>
            {
                let text = format!(
                    "a site has more than {MAX_SITE_WEIGHT} rows, and secure aggregation weights it by that number"
                );
                self.warn_once(cx, text);
            }
            Some(_) => self.warned = None,
            None => {}
        }
    }

    fn warn_once(&mut self, cx: &mut Context, text: String) {
        if self.warned.as_ref() != Some(&text) {
            cx.warn(text.clone());
            self.warned = Some(text);
        }
    }

    /// The update for `slot` is ready. Returns whether it may be encoded, which is what spends a privacy budget. If the
    /// round has no roster yet, this site applies for a place in it.
    pub(crate) fn may_encode(&mut self, now: Time, cx: &mut Context, slot: Slot) -> bool {
        if cx.charter.features.round_keys && cx.state.control.roster().is_none() && self.round_key.is_none() {
            self.round_key = Some((slot, self.next_round_key(now, cx)));
            self.repeat_at = None;
        }
        !cx.charter.is_masked() || self.partners(cx).is_some()
    }

    fn next_round_key(&mut self, now: Time, cx: &mut Context) -> Signer {
        let entropy = self.entropy.unwrap_or_else(|| {
            cx.warn(
                "round keys for secure aggregation are derived from the identity key, so they have no forward \
                 secrecy. Call `seed_round_keys` with random bytes"
                    .into(),
            );
            derive(&cx.signer.seed(), "entropy", &(cx.head, now.0))
        });
        self.entropy = Some(derive(&entropy, "next", &()));
        Signer::from_seed(derive(&entropy, "round key", &()))
    }

    /// This site cannot contribute now, so it withdraws from the round.
    pub(crate) fn withdraw(&mut self) {
        if self.round_key.take().is_some() | self.spent.take().is_some() {
            self.repeat_at = None;
        }
    }

    /// The roster and the private key for it, if this site takes part in the round.
    fn enrollment<'a>(&'a self, cx: &'a Context) -> Option<(&'a Roster, &'a Signer)> {
        let (roster, (slot, secret)) = cx.state.control.roster().zip(self.round_key.as_ref())?;
        let accepted = roster.key_of(&cx.me) == Some(secret.key())
            && roster.is_sufficient()
            && self.objection(cx, &roster.sites()).is_none()
            && check_roster(&cx.charter, *slot, roster).is_ok();
        accepted.then_some((roster, secret))
    }

    /// The sites with which this one shares masks, if it may still contribute to the open slot.
    fn partners(&self, cx: &Context) -> Option<Vec<PeerKey>> {
        let control = &cx.state.control;
        let sites = match cx.charter.features.round_keys {
            _ if control.gathered().is_some() => return None,
            true => self.enrollment(cx)?.0.sites(),
            false => cx.ground().drawn(control.next_slot().ordinal),
        };
        self.objection(cx, &sites).is_none().then_some(sites)
    }

    fn keyring<'a>(&'a self, cx: &'a Context) -> Option<Keyring<'a>> {
        let round = Round { session: cx.charter.session, slot: cx.state.control.next_slot() };
        match cx.charter.features.round_keys {
            true => self.enrollment(cx).map(|(roster, secret)| roster.keyring(round, cx.me, secret)),
            false => Some(round.with_identity_keys(&cx.signer)),
        }
    }

    /// Masks an update that was encoded for the open slot. Returns `None` if it must not be sent.
    pub(crate) fn mask(&mut self, cx: &Context, work: &Work, bytes: &mut [u8]) -> Option<Box<Sealed>> {
        let sites = self.partners(cx)?;
        cx.charter.manifest.fixed_point().multiply(bytes, weight(&cx.charter, work));
        if !cx.charter.features.whole_rosters {
            return self.keyring(cx)?.mask(&sites, 1, bytes).map(Box::new);
        }
        self.keyring(cx)?.add_pairwise_masks(&sites, bytes)?;
        self.spent = self.round_key.take().map(|(slot, _)| slot);
        Some(Box::default())
    }

    /// The message for the voters, if one is due.
    pub(crate) fn poll_message(&mut self, now: Time, cx: &Context) -> Option<Message> {
        if !cx.charter.is_masked() || cx.is_complete() || self.repeat_at.is_some_and(|at| now < at) {
            return None;
        }
        let message = self.message(cx);
        self.repeat_at = message.as_ref().map(|_| now + REPEAT);
        message
    }

    pub(crate) fn timeout(&self) -> Option<Time> {
        self.repeat_at
    }

    fn message(&self, cx: &Context) -> Option<Message> {
        let control = &cx.state.control;
        let listed = control.roster().is_some_and(|roster| roster.key_of(&cx.me).is_some());
        let dropout = listed.then(|| Message::DropOut { slot: control.next_slot() });
        match (control.gathered(), control.roster()) {
            (Some(closing), _) => self.reveal(cx, closing).or(dropout),
            (None, Some(_)) => {
                dropout.filter(|_| self.enrollment(cx).is_none() && self.spent != Some(control.next_slot()))
            }
            (None, None) => {
                let (slot, secret) = self.round_key.as_ref()?;
                let (scope, key) = (RoundKey::scope(cx.charter.session), secret.key());
                Some(Message::RoundKey(cx.signer.seal(
                    Domain::RoundKey,
                    scope,
                    RoundKey { slot: *slot, key },
                )))
            }
        }
    }

    fn reveal(&self, cx: &Context, closing: &Closing) -> Option<Message> {
        let keyring = self.keyring(cx)?;
        if self.sum != Some((cx.state.control.next_slot(), name_of_sum(cx, closing))) {
            return None;
        }
        let shares =
            Unmasking { height: cx.height(), parts: keyring.reveal(&summed(&cx.state.control, closing))? };
        Some(Message::Unmask(cx.signer.seal(Domain::Unmasking, cx.scope(), shares)))
    }
}

/// Whether a gathered sum is large enough, and every contribution in it is signed by the member that it is listed for.
fn is_authentic(cx: &Context, closing: &Closing) -> bool {
    let (control, slot) = (&cx.state.control, cx.state.control.next_slot());
    let base = cx.ground().base(slot);
    let is_signed = closing.counted.iter().all(|counted| {
        let Some(member) = control.members.get(usize::from(counted.member)) else { return false };
        let (announcement, signature) = (counted.announcement(slot, base), &counted.signature);
        matches!(counted.payload, Payload::Masked { .. })
            && cx.charter.cache.signatures.holds(
                &member.key,
                Domain::Announcement,
                cx.scope(),
                &announcement,
                signature,
            )
    });
    let sum = summed(control, closing);
    is_signed
        && sum.len() >= fewest(&cx.charter, control)
        && sum.windows(2).all(|pair| pair[0].site < pair[1].site)
}

/// A hash of everything that decides which shares are revealed.
fn name_of_sum(cx: &Context, closing: &Closing) -> Hash {
    let control = &cx.state.control;
    let sites: Vec<PeerKey> = summed(control, closing).iter().map(|masked| masked.site).collect();
    Hash::of(&wire::encode(&(sites, closing, control.roster())))
}
