//! The part of the control page that only some sessions have, and its two encodings.
//!
//! Rules 4 to 6 nest trailing options: `Federation`, `More`, `Extensions` and `Declarations`. Rules 7 write the same fields as
//! one tagged list. New fields go into [`Extensions`], and exist only in that list.

use bincode::de::Decoder;
use bincode::de::read::Reader;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};

use super::declarations::Declarations;
use super::sites::Site;
use super::uplinks::Uplink;
use super::{ControlPage, Federation, More};
use crate::agreed::block::{Change, ChangeRequest, Height, Roster};
use crate::basics::identity::{PeerKey, Signed};
use crate::basics::wire::Tail;
use crate::basics::wire::extensions::{self, Extensible, Field, Version};

/// The byte before the list. The nested encoding begins with the tag of an option, which is 0 or 1.
const LIST: u8 = 2;

/// The replicated state that rules 6 and later add. The default of each field means that the session does not use it.
#[doc(hidden)]
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Extensions {
    /// Whether the page is encoded with a list. The genesis state decides this for the whole session.
    is_list: bool,
    /// The sites of the open round of secure aggregation.
    pub(crate) roster: Option<Roster>,
    /// The members with a group size above 1, ascending.
    pub(super) groups: Vec<(PeerKey, u16)>,
    pub(super) declarations: Tail<Declarations>,
    /// The owner's changes with the heights of their blocks, oldest first.
    pub(super) changes: Vec<(Height, Change)>,
    /// The past and present members that may rejoin although their invitation is revoked, ascending.
    pub(super) established: Vec<PeerKey>,
    /// The changes that lead from the first owner to the present one.
    pub(super) handovers: Vec<Signed<ChangeRequest>>,
    /// Some earlier heights, ascending, each with the start of its block's hash.
    pub(super) ancestors: Vec<(Height, [u8; 8])>,
    /// The members' upload bandwidths, ascending by key.
    pub(super) uplinks: Vec<Uplink>,
    /// The streams whose open slot has the codecs of fast rounds, ascending.
    pub(super) fast_streams: Vec<u16>,
    /// The sites whose rows make up an epoch, ascending by key.
    pub(super) sites: Vec<Site>,
}

impl Extensible for Federation {
    fn fields(&mut self) -> Vec<Field<'_>> {
        let Federation { coordination, used, more } = self;
        let More { gathered, may_vote, delegates, strict } = more.get_or_insert_default();
        let Extensions {
            is_list: _,
            roster,
            groups,
            declarations,
            changes,
            established,
            handovers,
            ancestors,
            uplinks,
            fast_streams,
            sites,
        } = strict.get_or_insert_default();
        let since = Version(0, 1, 0);
        vec![
            Field { name: "coordination", since, value: coordination },
            Field { name: "declarations", since, value: declarations },
            Field { name: "delegates", since, value: delegates },
            Field { name: "gathered", since, value: gathered },
            Field { name: "groups", since, value: groups },
            Field { name: "may_vote", since, value: may_vote },
            Field { name: "roster", since, value: roster },
            Field { name: "used", since, value: used },
            Field { name: "changes", since: Version(0, 2, 0), value: changes },
            Field { name: "established", since: Version(0, 2, 0), value: established },
            Field { name: "handovers", since: Version(0, 3, 0), value: handovers },
            Field { name: "ancestors", since: Version(0, 3, 0), value: ancestors },
            Field { name: "uplinks", since: Version(0, 3, 0), value: uplinks },
            Field { name: "fast_streams", since: Version(0, 3, 0), value: fast_streams },
            Field { name: "sites", since: Version(0, 4, 0), value: sites },
        ]
    }
}

impl Federation {
    fn extensions(&self) -> Option<&Extensions> {
        self.more.as_ref()?.strict.as_ref()
    }

    fn use_list(&mut self) {
        self.more.get_or_insert_default().strict.get_or_insert_default().is_list = true;
    }
}

impl ControlPage {
    /// Gives a genesis page the encoding of rules 7.
    pub(crate) fn use_extension_list(&mut self) {
        self.federation.get_or_insert_default().use_list();
    }

    pub(super) fn extensions(&self) -> Option<&Extensions> {
        self.federation.as_ref()?.extensions()
    }

    /// Changes the extensions. The nested encoding omits them while they are empty.
    pub(crate) fn change_extensions(&mut self, change: impl FnOnce(&mut Extensions)) {
        let extensions = &mut *self.more().strict;
        change(extensions.get_or_insert_default());
        extensions.take_if(|extensions| *extensions == Extensions::default());
    }
}

impl Encode for Federation {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        if self.extensions().is_some_and(|extensions| extensions.is_list) {
            LIST.encode(encoder)?;
            return extensions::encode(self, encoder);
        }
        (&self.coordination, &self.used, &self.more).encode(encoder)
    }
}

impl<Context> Decode<Context> for Federation {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Federation, DecodeError> {
        if decoder.reader().peek_read(1) == Some(&[LIST]) {
            u8::decode(decoder)?;
            let mut federation: Federation = extensions::decode(decoder)?;
            federation.use_list();
            return Ok(federation);
        }
        let (coordination, used, more) = Decode::decode(decoder)?;
        Ok(Federation { coordination, used, more })
    }
}

bincode::impl_borrow_decode!(Federation);

/// The nested encoding of rules 6, which never changes.
impl Encode for Extensions {
    fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
        (&self.roster, &self.groups, &self.declarations).encode(encoder)
    }
}

impl<Context> Decode<Context> for Extensions {
    fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<Extensions, DecodeError> {
        let (roster, groups, declarations) = Decode::decode(decoder)?;
        Ok(Extensions { roster, groups, declarations, ..Extensions::default() })
    }
}

bincode::impl_borrow_decode!(Extensions);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agreed::membership::{Declaration, LeaseRules};
    use crate::basics::wire::WireError;

    /// The fields before `federation` in a genesis page with one stream, no members and no open slot.
    const FIXED: [u8; 13] = [0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    const KEY: [u8; 32] = [9; 32];
    /// One member's declaration at height 5, the schedule's start, and no convergence.
    const DECLARED: [&[u8]; 3] = [&[1], &KEY, &[5, 0, 0, 0, 0, 0]];

    fn empty() -> ControlPage {
        ControlPage::genesis(1, Vec::new(), LeaseRules { target: 0, max_lag: 4, window: 0, batch: 1 })
    }

    fn fill(page: &mut ControlPage) {
        page.more().delegates.push(PeerKey(KEY));
        page.declare(PeerKey(KEY), Declaration { height: 5, noise: None, converged: false });
    }

    fn entry(name: &str, version: [u8; 3], value: &[u8]) -> Vec<u8> {
        [&[name.len() as u8], name.as_bytes(), &version, &[value.len() as u8], value].concat()
    }

    fn listed(entries: &[Vec<u8>]) -> Vec<u8> {
        [&FIXED[..], &[2, entries.len() as u8], &entries.concat()].concat()
    }

    fn delegates() -> Vec<u8> {
        entry("delegates", [0, 1, 0], &[&[1], &KEY[..]].concat())
    }

    fn assert_encoding(page: &ControlPage, bytes: &[u8]) {
        assert_eq!(page.to_bytes(), bytes);
        assert_eq!(ControlPage::from_bytes(bytes).as_ref(), Ok(page));
    }

    #[test]
    fn the_nested_encoding_of_rules_6_is_pinned() {
        let mut page = empty();
        assert_encoding(&page, &FIXED);
        fill(&mut page);
        assert_encoding(&page, &[&FIXED[..], &[0, 0, 0, 0, 1], &KEY, &[0, 0], &DECLARED.concat()].concat());
    }

    #[test]
    fn the_list_of_rules_7_is_pinned() {
        extensions::assert_well_declared::<Federation>();
        let mut page = empty();
        page.use_extension_list();
        assert_encoding(&page, &listed(&[]));
        fill(&mut page);
        assert_encoding(&page, &listed(&[entry("declarations", [0, 1, 0], &DECLARED.concat()), delegates()]));
    }

    #[test]
    fn a_list_has_one_encoding() {
        let groups = entry("groups", [0, 1, 0], &[&[1], &KEY[..], &[2]].concat());
        ControlPage::from_bytes(&listed(&[delegates(), groups.clone()])).unwrap();
        let older = entry("delegates", [0, 0, 9], &[&[1], &KEY[..]].concat());
        let default = entry("used", [0, 1, 0], &[0]);
        for entries in [vec![groups, delegates()], vec![delegates(), delegates()], vec![older], vec![default]]
        {
            let found = ControlPage::from_bytes(&listed(&entries));
            assert!(matches!(found, Err(WireError::NotCanonical { .. })), "{found:?}");
        }
        // The first claims 2^32 - 1 tickets.
        for entry in
            [entry("used", [0, 1, 0], &[252, 255, 255, 255, 255]), entry(&"x".repeat(33), [9; 3], &[])]
        {
            let found = ControlPage::from_bytes(&listed(&[entry]));
            assert!(matches!(found, Err(WireError::Malformed { .. })), "{found:?}");
        }
    }

    #[test]
    fn unknown_entries_name_the_version_that_knows_them_all() {
        let entries = [entry("bounds", [7, 2, 0], &[1]), delegates(), entry("end", [7, 10, 3], &[1])];
        let error = ControlPage::from_bytes(&listed(&entries)).unwrap_err().to_string();
        let expected = "control page: it needs Driftless 7.10.3 or later for the extension \"end\"";
        assert!(error.starts_with(expected), "{error}");
        let revised = ControlPage::from_bytes(&listed(&[entry("used", [7, 0, 0], &[0])]));
        assert!(matches!(revised, Err(WireError::NeedsUpdate { .. })), "{revised:?}");
    }
}
