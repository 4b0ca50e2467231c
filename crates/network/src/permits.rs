//! Concurrency limits, shared fairly among source addresses.
//!
//! Members have their own capacity, and non-members an additional quarter as much. Keys are free to
//! create, so non-members are distinguished by their address.

use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::timeout;

/// Non-members get one permit for this many that members have.
const MEMBERS_PER_NON_MEMBER: usize = 4;

/// A peer's source: an IPv4 address, or an IPv6 prefix, since any home has unlimited IPv6 addresses. All
/// relayed peers count as one source.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Origin(Option<IpAddr>);

impl Origin {
    pub(crate) fn of(address: Option<IpAddr>) -> Origin {
        Origin(address.map(|address| match address.to_canonical() {
            IpAddr::V4(ip) => ip.into(),
            IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() & (!0 << 64)).into(),
        }))
    }
}

/// A peer that wants a permit: a member, or a non-member with its source.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Applicant {
    Member,
    NonMember(Origin),
}

/// Whether one more peer can be admitted, if members have `members` permits.
pub(crate) fn has_permit(
    members: usize,
    taken: impl IntoIterator<Item = Applicant>,
    newcomer: Applicant,
) -> bool {
    let taken = taken.into_iter();
    match newcomer {
        Applicant::Member => taken.filter(|applicant| *applicant == Applicant::Member).count() < members,
        Applicant::NonMember(origin) => {
            let non_members = taken.filter_map(|applicant| match applicant {
                Applicant::NonMember(origin) => Some(origin),
                Applicant::Member => None,
            });
            is_free(members.div_ceil(MEMBERS_PER_NON_MEMBER), non_members, origin)
        }
    }
}

/// Whether a new peer can get one of `capacity` permits, some of which are `taken`. No source may hold
/// more than remain free, so a source without a permit gets one as long as any is left.
pub(crate) fn is_free(capacity: usize, taken: impl IntoIterator<Item = Origin>, newcomer: Origin) -> bool {
    let (mut all, mut own) = (0, 0);
    for origin in taken {
        all += 1;
        own += usize::from(origin == newcomer);
    }
    own + all < capacity
}

/// A pool of permits.
#[derive(Debug)]
pub(crate) struct Permits {
    most: usize,
    state: Mutex<State>,
    /// A permit was released, or a peer began to wait.
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    taken: Vec<Origin>,
    waiting: usize,
}

/// A permit, released when it is dropped.
#[derive(Debug)]
pub(crate) struct Permit(Arc<Permits>, Origin);

impl Permits {
    pub(crate) fn new(most: usize) -> Arc<Permits> {
        Arc::new(Permits { most, state: Mutex::default(), changed: Notify::new() })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A permit, if one is available to this source.
    pub(crate) fn take(self: &Arc<Permits>, origin: Origin) -> Option<Permit> {
        let mut state = self.lock();
        is_free(self.most, state.taken.iter().copied(), origin).then(|| {
            state.taken.push(origin);
            Permit(self.clone(), origin)
        })
    }

    /// Waits for a permit for at most `longest`.
    pub(crate) async fn wait(self: &Arc<Permits>, origin: Origin, longest: Duration) -> Option<Permit> {
        if let Some(permit) = self.take(origin) {
            return Some(permit);
        }
        let _waiting = Waiting::new(self);
        let permit = async {
            loop {
                let changed = self.changed.notified();
                if let Some(permit) = self.take(origin) {
                    return permit;
                }
                changed.await;
            }
        };
        timeout(longest, permit).await.ok()
    }

    /// How many are taken.
    pub(crate) fn taken(&self) -> usize {
        self.lock().taken.len()
    }
}

impl Permit {
    /// Returns when a peer is waiting for a permit.
    pub(crate) async fn is_wanted(&self) {
        loop {
            let changed = self.0.changed.notified();
            if self.0.lock().waiting > 0 {
                return;
            }
            changed.await;
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        if let Some(at) = state.taken.iter().position(|origin| *origin == self.1) {
            state.taken.swap_remove(at);
        }
        drop(state);
        self.0.changed.notify_waiters();
    }
}

/// Counts a waiting peer until it is dropped.
struct Waiting<'a>(&'a Permits);

impl Waiting<'_> {
    fn new(permits: &Permits) -> Waiting<'_> {
        permits.lock().waiting += 1;
        permits.changed.notify_waiters();
        Waiting(permits)
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.lock().waiting -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(text: &str) -> Origin {
        Origin::of(text.parse().ok())
    }

    #[test]
    fn one_address_leaves_half_of_the_permits_to_others() {
        let permits = Permits::new(16);
        let mut held = Vec::new();
        let mut take = |text| {
            let taken: Vec<Permit> = std::iter::from_fn(|| permits.take(origin(text))).collect();
            let count = taken.len();
            held.extend(taken);
            count
        };
        assert_eq!(["5.1.1.1", "5.1.1.2", "5.1.1.3", "", "5.1.1.4"].map(&mut take), [8, 4, 2, 1, 1]);
        assert_eq!((take("5.1.1.5"), permits.taken()), (0, 16));
        held.truncate(8);
        assert_eq!(permits.taken(), 8);
        assert!(permits.take(origin("5.1.1.5")).is_some());
        assert!(permits.take(origin("5.1.1.1")).is_none());
    }

    #[tokio::test]
    async fn a_waiting_peer_is_noticed_and_gets_the_next_permit() {
        let permits = Permits::new(1);
        let (here, elsewhere) = (origin("5.1.1.1"), origin("5.1.1.2"));
        let permit = permits.take(here).unwrap();
        assert!(permits.wait(elsewhere, Duration::ZERO).await.is_none());
        let waiting = tokio::spawn({
            let permits = permits.clone();
            async move { permits.wait(elsewhere, Duration::MAX).await.is_some() }
        });
        permit.is_wanted().await;
        drop(permit);
        assert!(waiting.await.unwrap());
        assert_eq!(permits.taken(), 0);
    }

    #[test]
    fn members_and_non_members_have_separate_permits() {
        let from = |text| Applicant::NonMember(origin(text));
        let full = [Applicant::Member; 4].into_iter().chain([from("5.1.1.1")]);
        for applicant in [Applicant::Member, from("5.1.1.2")] {
            assert!(!has_permit(4, full.clone(), applicant), "{applicant:?}");
            assert!(has_permit(
                4,
                full.clone().filter(|taken| *taken != Applicant::Member),
                Applicant::Member
            ));
            assert!(has_permit(4, full.clone().take(4), applicant) == (applicant != Applicant::Member));
        }
    }

    #[test]
    fn a_network_of_ipv6_is_one_address() {
        assert_eq!(origin("2a00:1:2:3::1"), origin("2a00:1:2:3:4:5:6:7"));
        assert_ne!(origin("2a00:1:2:3::1"), origin("2a00:1:2:4::1"));
        assert_eq!(origin("::ffff:5.1.1.1"), origin("5.1.1.1"));
        assert_ne!(origin("5.1.1.1"), origin("5.1.1.2"));
    }
}
