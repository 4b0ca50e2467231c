//! Invitations: the line of text with which a peer joins a session.
//!
//! `driftless1-`, then base32 (lower case, no padding) of the canonical bincode of [`Invitation`] and 4
//! bytes of checksum: the beginning of BLAKE3 over the prefix and the payload. At most 1536 characters.
//! The manifest is not in it; it is fetched by its hash.

use bincode::{Decode, Encode};

use super::block::{Admittance, Grant, Guest, Height, Role};
use super::committee::MAX_SEATS;
use crate::basics::identity::{Domain, Hash, PeerKey, Scope, Signature, Signer};
use crate::basics::wire::{self, WireError};

const PREFIX: &str = "driftless1-";
const CHECKSUM: usize = 4;

/// What a joiner has to know.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct Invitation {
    /// The manifest's hash.
    pub session: Hash,
    /// Height of a recent block.
    pub height: Height,
    /// That block's hash; the session id at height 0.
    pub block: Hash,
    /// The committee at that height, in seat order.
    pub seats: Vec<PeerKey>,
    /// Where peers listen, best first.
    pub addresses: Vec<String>,
    /// Needed where admission is by invitation.
    pub ticket: Option<Ticket>,
}

/// The secret part of an invitation: a key pair, and the issuer's signature on it. A joiner publishes
/// only signatures made with it, so the chain does not reveal how to join.
#[derive(Clone, PartialEq, Eq, Encode, Decode)]
pub struct Ticket {
    secret: [u8; 32],
    /// The issuer's signature over the ticket's public key.
    word: Signature,
}

/// The secret of a member's ticket for followers begins with this, since its holder cannot tell who has signed it.
const FOR_FOLLOWERS: [u8; 8] = [0; 8];

impl Ticket {
    /// A ticket to `session`. It is derived deterministically from the serial number.
    pub fn issue(issuer: &Signer, session: Hash, serial: u64) -> Ticket {
        Ticket::issue_to(Guest::Anybody, issuer, session, serial)
    }

    /// A ticket that is restricted to some keys. Only closed sessions accept these.
    pub fn issue_to(guest: Guest, issuer: &Signer, session: Hash, serial: u64) -> Ticket {
        Ticket::granting(Grant { guest, role: Role::default() }, issuer, session, serial)
    }

    /// A ticket that is restricted to some keys or grants another role. Only closed sessions accept
    /// these.
    pub fn granting(grant: Grant, issuer: &Signer, session: Hash, serial: u64) -> Ticket {
        let mut hasher = blake3::Hasher::new_derive_key("driftless 2026 invitation ticket");
        hasher.update(&issuer.seed());
        hasher.update(&session.0);
        hasher.update(&serial.to_le_bytes());
        let secret = *hasher.finalize().as_bytes();
        let scope = Scope { session, generation: 0 };
        let ticket = Signer::from_seed(secret).key();
        Ticket { secret, word: grant.word(issuer, scope, ticket) }
    }

    /// A ticket for a group that trains an external model with up to `size` ranks, rounded up to a power of two. It is
    /// valid only if the session's creator issues it and the size is 2 to 256.
    pub fn for_group(size: u16, grant: Grant, creator: &Signer, session: Hash, serial: u64) -> Ticket {
        let ticket = Ticket::granting(grant, creator, session, serial);
        let terms = (ticket.key(), (grant, size.checked_next_power_of_two().unwrap_or(0)));
        Ticket { word: creator.sign(Domain::GroupTicket, Scope { session, generation: 0 }, &terms), ..ticket }
    }

    /// The ticket with which a peer that may not invite members invites followers, in a session with `revocable_readers`.
    pub fn for_followers(issuer: &Signer, session: Hash, serial: u64) -> Ticket {
        let mut secret = Ticket::issue(issuer, session, serial).secret;
        secret[..FOR_FOLLOWERS.len()].copy_from_slice(&FOR_FOLLOWERS);
        let ticket = Signer::from_seed(secret).key();
        Ticket { secret, word: Grant::FOLLOWERS.word(issuer, Scope { session, generation: 0 }, ticket) }
    }

    /// Whether this is such a ticket.
    pub fn is_for_followers(&self) -> bool {
        self.secret.starts_with(&FOR_FOLLOWERS)
    }

    /// The public key by which the ticket is revoked.
    pub fn key(&self) -> PeerKey {
        Signer::from_seed(self.secret).key()
    }

    /// Whether the ticket lets `joiner` contribute to a session with this issuer.
    pub fn lets_contribute(&self, session: Hash, issuer: PeerKey, joiner: PeerKey) -> bool {
        let grant = self.admit(session, joiner).grant(session, issuer, joiner);
        grant.is_none_or(|grant| grant.role != Role::Follow)
    }

    /// Proof that `joiner` was invited to `session`.
    pub fn admit(&self, session: Hash, joiner: PeerKey) -> Admittance {
        let scope = Scope { session, generation: 0 };
        let ticket = Signer::from_seed(self.secret);
        let signature = ticket.sign(Domain::Admittance, scope, &joiner);
        Admittance { ticket: ticket.key(), word: self.word, signature }
    }
}

impl std::fmt::Debug for Ticket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Ticket({})", Signer::from_seed(self.secret).key().short())
    }
}

/// Why a text is not a usable invitation.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum InvitationError {
    /// Some other text.
    #[error("this is not an invitation: invitations start with `{PREFIX}`")]
    NotAnInvitation,
    /// An invitation of another format version.
    #[error("the invitation has format {found}, but this release reads only format 1: update Driftless")]
    Version {
        /// The version, as written.
        found: String,
    },
    /// Longer than any invitation.
    #[error(
        "the invitation has {found} characters, but the limit is {}: check that nothing else was pasted \
         with it",
        Invitation::MAX_TEXT
    )]
    TooLong {
        /// Characters found.
        found: usize,
    },
    /// A character that no invitation has, or one too few.
    #[error("the invitation is damaged at character {position}: check that it was copied whole")]
    Character {
        /// Where, counted from 1.
        position: usize,
    },
    /// A character was changed, lost or added.
    #[error("the invitation's checksum does not match: check that it was copied whole")]
    Checksum,
    /// The checksum matches, but the content is invalid.
    #[error(transparent)]
    Content(#[from] WireError),
}

impl Invitation {
    /// The most characters of an invitation.
    pub const MAX_TEXT: usize = 1536;
    /// The most addresses.
    pub const MAX_ADDRESSES: usize = 8;
    /// The most bytes of an address.
    pub(crate) const MAX_ADDRESS: usize = 256;

    /// The text to share. It is an error if it is too long; see [`Invitation::shortened`].
    pub fn to_text(&self) -> Result<String, InvitationError> {
        self.check()?;
        let mut bytes = wire::encode(self);
        bytes.extend_from_slice(&checksum(&bytes));
        let text = format!("{PREFIX}{}", base32().encode(&bytes));
        if text.len() > Self::MAX_TEXT {
            return Err(InvitationError::TooLong { found: text.len() });
        }
        Ok(text)
    }

    /// An invitation to a session that its `creator` is still preparing, and which therefore has no ID. The creator's node gives the
    /// session's own invitation to those who know the `secret`.
    pub fn early(secret: Hash, creator: PeerKey, addresses: Vec<String>) -> Invitation {
        let (session, seats) = (Hash::of(&secret.0), vec![creator]);
        Invitation { session, height: 0, block: secret, seats, addresses, ticket: None }.shortened()
    }

    /// Whether it is [such an invitation](Invitation::early).
    pub fn is_early(&self) -> bool {
        self.session == Hash::of(&self.block.0)
    }

    /// Drops addresses from the end until the text is short enough.
    pub fn shortened(mut self) -> Invitation {
        self.addresses.truncate(Self::MAX_ADDRESSES);
        while matches!(self.to_text(), Err(InvitationError::TooLong { .. })) && self.addresses.pop().is_some()
        {
        }
        self
    }

    /// Parses an invitation. White space is ignored, because mail programs break long lines.
    pub fn from_text(text: &str) -> Result<Invitation, InvitationError> {
        let text: String = text.split_whitespace().collect();
        let Some(encoded) = text.strip_prefix(PREFIX) else { return Err(not_this_format(&text)) };
        if text.len() > Self::MAX_TEXT {
            return Err(InvitationError::TooLong { found: text.len() });
        }
        let bytes = base32()
            .decode(encoded.as_bytes())
            .map_err(|error| InvitationError::Character { position: PREFIX.len() + error.position + 1 })?;
        let (payload, found) = bytes.split_last_chunk::<CHECKSUM>().ok_or(InvitationError::Checksum)?;
        if checksum(payload) != *found {
            return Err(InvitationError::Checksum);
        }
        let invitation: Invitation = wire::decode("invitation", payload, Self::MAX_TEXT)?;
        invitation.check()?;
        Ok(invitation)
    }

    fn check(&self) -> Result<(), InvitationError> {
        let out = |field| Err(WireError::OutOfBounds { what: "invitation", field }.into());
        if !(1..=MAX_SEATS).contains(&self.seats.len()) {
            return out("committee");
        }
        if self.addresses.len() > Self::MAX_ADDRESSES {
            return out("addresses");
        }
        let usable = |address: &String| {
            (1..=Self::MAX_ADDRESS).contains(&address.len())
                && address.bytes().all(|byte| byte.is_ascii_graphic())
        };
        if self.addresses.iter().all(usable) { Ok(()) } else { out("address") }
    }
}

/// Whether a text without our prefix is another version's invitation, or none.
fn not_this_format(text: &str) -> InvitationError {
    let rest = text.strip_prefix("driftless").unwrap_or("");
    match rest.split_once('-') {
        Some((version, _))
            if (1..=9).contains(&version.len()) && version.bytes().all(|b| b.is_ascii_digit()) =>
        {
            InvitationError::Version { found: version.into() }
        }
        _ => InvitationError::NotAnInvitation,
    }
}

fn checksum(payload: &[u8]) -> [u8; CHECKSUM] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(PREFIX.as_bytes());
    hasher.update(payload);
    let [a, b, c, d, ..] = *hasher.finalize().as_bytes();
    [a, b, c, d]
}

/// RFC 4648's alphabet in lower case; trailing bits must be zero, so a text has one spelling.
fn base32() -> data_encoding::Encoding {
    let mut alphabet = data_encoding::Specification::new();
    alphabet.symbols.push_str("abcdefghijklmnopqrstuvwxyz234567");
    alphabet.encoding().expect("32 distinct symbols")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sample() -> Invitation {
        let session = Hash::of(b"session");
        let creator = Signer::from_seed([1; 32]);
        Invitation {
            session,
            height: 4242,
            block: Hash::of(b"block"),
            seats: (1..=4).map(|n| Signer::from_seed([n; 32]).key()).collect(),
            addresses: vec!["/ip4/192.0.2.7/tcp/4001".into(), "/dns/example.org/udp/4001/quic-v1".into()],
            ticket: Some(Ticket::issue(&creator, session, 9)),
        }
    }

    #[test]
    fn it_round_trips_with_white_space_around_it_and_in_it() {
        let text = sample().to_text().unwrap();
        assert!(text.len() <= Invitation::MAX_TEXT && text.starts_with("driftless1-"));
        assert_eq!(Invitation::from_text(&format!(" \n\t{text}\r\n ")), Ok(sample()));
        let (first, second) = text.split_at(76);
        assert_eq!(Invitation::from_text(&format!("{first}\r\n  {second}")), Ok(sample()));
        let hash = blake3::hash(text.as_bytes()).to_hex();
        assert_eq!(hash[..16], *"c0322392299c2d3c", "the format is pinned: a change of it is a new version");
    }

    #[test]
    fn every_changed_missing_or_added_character_is_refused() {
        let text = sample().to_text().unwrap();
        for index in 0..text.len() {
            for other in "abcdefghijklmnopqrstuvwxyz234567018=-A ".chars() {
                let mut changed: Vec<char> = text.chars().collect();
                if changed[index] != other {
                    changed[index] = other;
                    let changed: String = changed.into_iter().collect();
                    assert!(Invitation::from_text(&changed).is_err(), "{other} at {index}");
                }
            }
            let mut missing = text.clone();
            missing.remove(index);
            assert!(Invitation::from_text(&missing).is_err(), "without {index}");
            assert!(Invitation::from_text(&text[..index]).is_err(), "cut at {index}");
            let mut added = text.clone();
            added.insert(index, 'a');
            assert!(Invitation::from_text(&added).is_err(), "a at {index}");
        }
    }

    #[test]
    fn what_a_joiner_publishes_admits_no_other_key() {
        let (session, creator) = (Hash::of(b"session"), Signer::from_seed([1; 32]));
        let [joiner, thief] = [2, 3].map(|n| Signer::from_seed([n; 32]).key());
        let ticket = Ticket::issue(&creator, session, 0);
        let admittance = ticket.admit(session, joiner);
        assert!(admittance.admits(session, creator.key(), joiner));
        assert!(!admittance.admits(session, creator.key(), thief));
        assert!(!admittance.admits(session, thief, joiner));
        assert!(!admittance.admits(Hash::of(b"another"), creator.key(), joiner));
        let forged = Ticket::issue(&Signer::from_seed([3; 32]), session, 0).admit(session, thief);
        assert!(!forged.admits(session, creator.key(), thief));
        assert_ne!(ticket, Ticket::issue(&creator, session, 1));
    }

    #[test]
    fn a_ticket_for_one_key_is_of_no_use_to_another() {
        let (session, creator) = (Hash::of(b"session"), Signer::from_seed([1; 32]));
        let [joiner, thief] = [2, 3].map(|n| Signer::from_seed([n; 32]).key());
        let guests = [Guest::Anybody, Guest::One, Guest::Key(joiner)];
        let roles = [Role::Follow, Role::Contribute, Role::Vote, Role::Invite];
        for grant in roles.into_iter().flat_map(|role| guests.map(|guest| Grant { guest, role })) {
            let ticket = Ticket::granting(grant, &creator, session, 4);
            let shown = ticket.admit(session, joiner);
            assert_eq!(shown.grant(session, creator.key(), joiner), Some(grant));
            assert_eq!(shown.admits(session, creator.key(), joiner), grant == Grant::default());
            assert_eq!(ticket.lets_contribute(session, creator.key(), joiner), grant.role != Role::Follow);
            let stolen = ticket.admit(session, thief).grant(session, creator.key(), thief);
            assert_eq!(stolen, Some(grant).filter(|grant| grant.guest != Guest::Key(joiner)));
        }
    }

    #[test]
    fn errors_say_what_is_wrong() {
        let text = sample().to_text().unwrap();
        let error = |text: &str| Invitation::from_text(text).unwrap_err();
        assert_eq!(error(""), InvitationError::NotAnInvitation);
        assert_eq!(error("https://example.org"), InvitationError::NotAnInvitation);
        assert_eq!(error("driftless-abc"), InvitationError::NotAnInvitation);
        let future = text.replace("driftless1-", "driftless2-");
        assert_eq!(error(&future), InvitationError::Version { found: "2".into() });
        assert_eq!(error(&text.to_uppercase()), InvitationError::NotAnInvitation);
        assert_eq!(
            error(&text.replace('7', "1")),
            InvitationError::Character { position: text.find('7').unwrap() + 1 }
        );
        assert_eq!(error("driftless1-"), InvitationError::Checksum);
        let long = format!("{text}{}", "a".repeat(2000));
        assert_eq!(error(&long), InvitationError::TooLong { found: long.len() });
        let mut bytes = wire::encode(&7u8);
        bytes.extend_from_slice(&checksum(&bytes));
        let nonsense = format!("{PREFIX}{}", base32().encode(&bytes));
        assert!(matches!(error(&nonsense), InvitationError::Content(WireError::Malformed { .. })));
    }

    #[test]
    fn bounds_hold_in_both_directions() {
        let refused = |invitation: Invitation| {
            let mut bytes = wire::encode(&invitation);
            bytes.extend_from_slice(&checksum(&bytes));
            let forged = Invitation::from_text(&format!("{PREFIX}{}", base32().encode(&bytes)));
            assert_eq!(forged, Err(invitation.to_text().unwrap_err()));
            forged.unwrap_err().to_string()
        };
        let empty = refused(Invitation { seats: Vec::new(), ..sample() });
        assert_eq!(empty, "invitation: committee out of bounds");
        refused(Invitation { seats: vec![PeerKey([1; 32]); 17], ticket: None, ..sample() });
        refused(Invitation { addresses: vec!["a".into(); 9], ..sample() });
        refused(Invitation { addresses: vec![String::new()], ..sample() });
        refused(Invitation { addresses: vec!["two words".into()], ..sample() });
        refused(Invitation { addresses: vec!["a".repeat(257)], ..sample() });
    }

    #[test]
    fn a_full_committee_fits_and_addresses_are_dropped() {
        let full = Invitation {
            seats: (0..16).map(|n| PeerKey([n; 32])).collect(),
            addresses: (0..8).map(|n| format!("/dns/{n}{}/tcp/1", "x".repeat(90))).collect(),
            height: u64::MAX,
            ..sample()
        };
        assert!(matches!(full.to_text(), Err(InvitationError::TooLong { .. })));
        let shortened = full.clone().shortened();
        assert_eq!(shortened.addresses, full.addresses[..2]);
        assert_eq!(Invitation::from_text(&shortened.to_text().unwrap()), Ok(shortened));
        assert_eq!(sample().shortened(), sample());
    }

    proptest! {
        #[test]
        fn any_invitation_round_trips(
            session: [u8; 32],
            height: u64,
            seats in prop::collection::vec(any::<[u8; 32]>(), 1..=16),
            addresses in prop::collection::vec("[!-~]{1,100}", 0..=8),
            ticket: bool,
        ) {
            let ticket = sample().ticket.filter(|_| ticket);
            let (session, seats) = (Hash(session), seats.into_iter().map(PeerKey).collect());
            let invitation = Invitation { session, height, block: session, seats, addresses, ticket }.shortened();
            let text = invitation.to_text().unwrap();
            prop_assert!(text.len() <= Invitation::MAX_TEXT);
            prop_assert_eq!(Invitation::from_text(&text), Ok(invitation));
        }

        #[test]
        fn hostile_texts_never_panic(text in ".{0,100}", body in "[a-z2-7]{0,200}") {
            let _ = Invitation::from_text(&text);
            let refused = Invitation::from_text(&format!("driftless1-{body}")).is_err();
            prop_assert!(refused);
        }
    }
}
