//! The stored layouts of the control page, whose hash is part of every certified digest.
//!
//! All begin with the same fields. Rules 7 continue with a list of named entries, and a new field is a further entry of it.
//! Rules 4 to 6 continue with nested sections, each of which is left out while it is not needed.

use bincode::de::Decoder;
use bincode::de::read::Reader;
use bincode::enc::Encoder;
use bincode::error::{DecodeError, EncodeError};
use bincode::{Decode, Encode};

use super::ControlPage;
use super::declarations::Declarations;
use crate::agreed::block::{Closing, Roster};
use crate::agreed::coordination::Coordination;
use crate::basics::identity::PeerKey;
use crate::basics::wire::Tail;
use crate::basics::wire::extensions::{self, Extensible, Field, Version};

/// The byte before the list. The nested sections begin with the tag of an option, which is 0 or 1.
const LIST: u8 = 2;

/// How a page continues after its first fields.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Layout {
    /// With the first nested section at most.
    #[default]
    Short,
    /// With the second one too. Once a page has needed it, it stays, even if it is empty again.
    Long,
    /// With the list. The genesis state decides this for the whole session.
    List,
}

type FirstSection = (Option<Coordination>, Vec<(PeerKey, PeerKey)>, Tail<SecondSection>);
type SecondSection = (Option<Closing>, Vec<PeerKey>, Vec<PeerKey>, Tail<ThirdSection>);
type ThirdSection = (Option<Roster>, Vec<(PeerKey, u16)>, Tail<Declarations>);

impl ControlPage {
    /// Gives a genesis page the layout of rules 7.
    pub(crate) fn use_extension_list(&mut self) {
        self.layout = Layout::List;
    }

    /// Makes room for roles, group sizes, declarations and the rounds of secure aggregation. Call it when setting one of them.
    pub(crate) fn use_long_layout(&mut self) {
        self.layout = self.layout.max(Layout::Long);
    }

    fn sections(&self) -> Tail<FirstSection> {
        let third = (self.roster.clone(), self.groups.clone(), self.declarations.clone());
        let third = Tail((third != ThirdSection::default()).then_some(third));
        let second = (self.gathered.clone(), self.may_vote.clone(), self.delegates.clone(), third);
        let second =
            Tail((self.layout == Layout::Long || second != SecondSection::default()).then_some(second));
        let first = (self.coordination.clone(), self.used.clone(), second);
        Tail((first != FirstSection::default()).then_some(first))
    }

    fn from_sections(Tail(first): Tail<FirstSection>) -> ControlPage {
        let (coordination, used, Tail(second)) = first.unwrap_or_default();
        let layout = if second.is_some() { Layout::Long } else { Layout::Short };
        let (gathered, may_vote, delegates, Tail(third)) = second.unwrap_or_default();
        let (roster, groups, declarations) = third.unwrap_or_default();
        ControlPage {
            coordination,
            used,
            gathered,
            may_vote,
            delegates,
            roster,
            groups,
            declarations,
            layout,
            ..ControlPage::default()
        }
    }
}

/// Implements the encoding from the order of the first fields, and the version that introduced each entry of the list.
macro_rules! layouts {
    ($($first:ident),*; $($listed:ident $since:tt,)*) => {
        impl Extensible for ControlPage {
            fn fields(&mut self) -> Vec<Field<'_>> {
                // A field that is in neither list does not compile.
                let ControlPage { $($first: _,)* $($listed,)* layout: _ } = self;
                vec![$(Field { name: stringify!($listed), since: Version $since, value: $listed },)*]
            }
        }

        impl Encode for ControlPage {
            fn encode<E: Encoder>(&self, encoder: &mut E) -> Result<(), EncodeError> {
                $(self.$first.encode(encoder)?;)*
                if self.layout != Layout::List {
                    return self.sections().encode(encoder);
                }
                LIST.encode(encoder)?;
                extensions::encode(ControlPage { $($listed: self.$listed.clone(),)* ..ControlPage::default() }, encoder)
            }
        }

        impl<Context> Decode<Context> for ControlPage {
            fn decode<D: Decoder<Context = Context>>(decoder: &mut D) -> Result<ControlPage, DecodeError> {
                $(let $first = Decode::decode(decoder)?;)*
                let rest = if decoder.reader().peek_read(1) == Some(&[LIST]) {
                    u8::decode(decoder)?;
                    ControlPage { layout: Layout::List, ..extensions::decode(decoder)? }
                } else {
                    ControlPage::from_sections(Decode::decode(decoder)?)
                };
                Ok(ControlPage { $($first,)* ..rest })
            }
        }
    };
}

layouts! {
    height, generation, closed, members, seats, seats_changed, attendance, pool, draws, counted_tokens, convicted;
    coordination (0, 1, 0),
    declarations (0, 1, 0),
    delegates (0, 1, 0),
    gathered (0, 1, 0),
    groups (0, 1, 0),
    may_vote (0, 1, 0),
    roster (0, 1, 0),
    used (0, 1, 0),
    changes (0, 2, 0),
    established (0, 2, 0),
    handovers (0, 3, 0),
    ancestors (0, 3, 0),
    uplinks (0, 3, 0),
    fast_streams (0, 3, 0),
    sites (0, 4, 0),
}

bincode::impl_borrow_decode!(ControlPage);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agreed::membership::{Declaration, LeaseRules};
    use crate::basics::wire::WireError;

    /// The first fields of a genesis page with one stream, no members and no open slot.
    const FIXED: [u8; 13] = [0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    const KEY: [u8; 32] = [9; 32];
    /// One member's declaration at height 5, the schedule's start, and no convergence.
    const DECLARED: [&[u8]; 3] = [&[1], &KEY, &[5, 0, 0, 0, 0, 0]];

    fn empty() -> ControlPage {
        ControlPage::genesis(1, Vec::new(), LeaseRules { target: 0, max_lag: 4, window: 0, batch: 1 })
    }

    fn fill(page: &mut ControlPage) {
        page.delegates.push(PeerKey(KEY));
        page.declare(PeerKey(KEY), Declaration { height: 5, noise: None, convergence: Default::default() });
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
    fn the_second_section_stays_when_it_is_empty_again() {
        let mut page = empty();
        page.use_long_layout();
        assert_encoding(&page, &[&FIXED[..], &[0; 5]].concat());
    }

    #[test]
    fn the_list_of_rules_7_is_pinned() {
        extensions::assert_well_declared::<ControlPage>();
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
