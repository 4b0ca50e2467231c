//! Port mappings at mock routers on the loopback interface.

mod router;

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use igd_next::PortMappingProtocol::{TCP, UDP};

use self::router::{EXTERNAL, MockRouter, Pcp, Upnp};
use super::mappings::Mappings;
use super::{Port, Refusal};

const OWN: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const PORTS: [Port; 3] = [(UDP, 4001), (TCP, 4001), (UDP, 4002)];

fn node(router: &MockRouter) -> Mappings {
    Mappings::new(router.routers(), &[1; 32])
}

async fn update(mappings: &mut Mappings, ports: &[Port]) -> Result<Duration, Refusal> {
    let (external, renew_in) = mappings.update(OWN, None, ports).await?;
    assert_eq!(external, EXTERNAL);
    Ok(renew_in)
}

#[tokio::test]
async fn pcp_is_tried_after_a_refusal_by_upnp_and_renewed_with_the_same_nonce_in_time() {
    let router = MockRouter::start(Upnp::Refuses(4001), Pcp::Strict).await;
    let mut mappings = node(&router);
    for _ in 0..2 {
        // The router grants 120 seconds.
        assert_eq!(update(&mut mappings, &PORTS).await.unwrap(), Duration::from_secs(60));
    }
    let mut restarted = node(&router);
    update(&mut restarted, &PORTS).await.unwrap();
    let mut other = Mappings::new(router.routers(), &[2; 32]);
    let refusal = update(&mut other, &PORTS).await.unwrap_err().to_string();
    assert!(refusal.contains("Not authorized"), "{refusal}");
    assert_eq!(router.mapped(), ["TCP 4001", "UDP 4001", "UDP 4002"]);
    restarted.remove_all().await;
    assert!(router.mapped().is_empty());
}

#[tokio::test]
async fn permanent_leases_are_accepted_and_removed_when_a_session_or_the_node_ends() {
    let router = MockRouter::start(Upnp::PermanentOnly, Pcp::Refuses).await;
    let mut mappings = node(&router);
    update(&mut mappings, &PORTS).await.unwrap();
    assert_eq!(router.mapped(), ["TCP 4001", "UDP 4001", "UDP 4002"]);
    update(&mut mappings, &PORTS[..2]).await.unwrap();
    assert_eq!(router.mapped(), ["TCP 4001", "UDP 4001"]);
    mappings.remove_all().await;
    assert!(router.mapped().is_empty());
}

#[tokio::test]
async fn no_port_stays_open_after_a_later_one_was_refused() {
    let router = MockRouter::start(Upnp::Refuses(4002), Pcp::Refuses).await;
    let refusal = update(&mut node(&router), &PORTS).await.unwrap_err().to_string();
    assert!(refusal.contains("port 4002"), "{refusal}");
    assert!(router.mapped().is_empty());
}

#[tokio::test]
async fn nat_pmp_is_tried_after_upnp_and_pcp_stay_silent() {
    let router = MockRouter::start(Upnp::Hangs, Pcp::OnlyNatPmp).await;
    let mut routers = router.routers();
    routers.timeout = Duration::from_millis(500);
    let mut mappings = Mappings::new(routers, &[1; 32]);
    update(&mut mappings, &PORTS[..1]).await.unwrap();
    assert_eq!(router.mapped(), ["UDP 4001"]);
    mappings.remove_all().await;
    assert!(router.mapped().is_empty());
}

#[tokio::test]
async fn a_router_behind_a_second_nat_keeps_no_mapping() {
    let router = MockRouter::start(Upnp::PermanentOnly, Pcp::Strict).await;
    let refusal =
        node(&router).update(OWN, Some([198, 51, 100, 9].into()), &PORTS).await.unwrap_err().to_string();
    assert_eq!(refusal.matches("second NAT").count(), 2, "{refusal}");
    assert!(router.mapped().is_empty());
    for external in [[100, 64, 0, 1], [192, 168, 0, 2], [192, 0, 0, 2], [0, 0, 0, 0]] {
        assert!(super::check_external(external.into(), None).is_err(), "{external:?}");
    }
}

#[tokio::test]
async fn unusual_routers_open_the_ports_keep_them_and_open_them_again_after_a_restart() {
    for upnp in [Upnp::PermanentOnly, Upnp::InvalidLease, Upnp::NoRepeats, Upnp::IdleFirst] {
        let router = MockRouter::start(upnp, Pcp::Refuses).await;
        let mut mappings = node(&router);
        update(&mut mappings, &PORTS[..2]).await.unwrap();
        for _ in 0..2 {
            update(&mut mappings, &PORTS).await.unwrap();
            assert_eq!(router.mapped(), ["TCP 4001", "UDP 4001", "UDP 4002"]);
            router.forget();
        }
    }
}

#[tokio::test]
async fn a_router_that_does_not_answer_keeps_its_mappings() {
    let mut router = MockRouter::start(Upnp::PermanentOnly, Pcp::Refuses).await;
    let mut mappings = node(&router);
    update(&mut mappings, &PORTS).await.unwrap();
    router.fall_silent().await;
    mappings.search_limit = Some(Duration::from_millis(100));
    update(&mut mappings, &PORTS).await.unwrap_err();
    assert!(!mappings.is_empty());
}

#[tokio::test]
async fn a_port_that_another_machine_has_is_left_to_it_and_another_outer_port_is_kept() {
    let router = MockRouter::start(Upnp::NoRepeats, Pcp::Refuses).await;
    // The second time, that machine's process has been killed and started again.
    for _ in 0..2 {
        node(&router).update([127, 0, 0, 2].into(), None, &PORTS).await.unwrap();
        assert_eq!(router.mapped(), ["TCP 4001", "UDP 4001", "UDP 4002"]);
    }
    let mut second = node(&router);
    update(&mut second, &PORTS).await.unwrap();
    let outer = PORTS.map(|port| second.outer(port).unwrap());
    assert!(outer[0] == outer[1] && outer.iter().all(|port| *port > 4002), "{outer:?}");
    for key in [format!("UDP {}", outer[0]), format!("TCP {}", outer[1]), format!("UDP {}", outer[2])] {
        assert!(router.mapped().contains(&key), "{key}");
    }
    update(&mut second, &PORTS).await.unwrap();
    assert_eq!(PORTS.map(|port| second.outer(port).unwrap()), outer);
    second.remove_all().await;
    assert_eq!(router.mapped(), ["TCP 4001", "UDP 4001", "UDP 4002"]);
}
