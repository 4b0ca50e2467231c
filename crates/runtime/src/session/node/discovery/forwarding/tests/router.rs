//! A mock router that speaks UPnP (only `WANPPPConnection:1`), PCP (RFC 6887) and NAT-PMP (RFC 6886).

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use igd_next::SearchOptions;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};

use super::super::mappings::Routers;

/// The router's external address. Nothing is sent there.
pub(super) const EXTERNAL: Ipv4Addr = Ipv4Addr::new(198, 51, 100, 1);
const SERVICE: &str = "urn:schemas-upnp-org:service:WANPPPConnection:1";
const LIFETIME: u32 = 120;

#[derive(Clone, Copy)]
pub(super) enum Upnp {
    /// Answers error 725 unless the lease is 0.
    PermanentOnly,
    /// Answers error 606 for this port.
    Refuses(u16),
    /// Answers error 402 unless the lease is 0.
    InvalidLease,
    /// Answers error 718 to a mapping that it has.
    NoRepeats,
    /// Lists a connection without an address before its working one.
    IdleFirst,
    /// Is found, and never answers an action.
    Hangs,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Pcp {
    /// Checks the nonce of every renewal and removal.
    Strict,
    Refuses,
    /// Ignores PCP's requests.
    OnlyNatPmp,
}

/// The mappings by protocol and port, each with its nonce or, from UPnP, its inner address and port.
type Table = Arc<Mutex<BTreeMap<String, Vec<u8>>>>;

/// It runs as long as the test's runtime.
pub(super) struct MockRouter {
    table: Table,
    search: SocketAddr,
    gateway: Ipv4Addr,
    http: tokio::task::JoinHandle<()>,
}

impl MockRouter {
    pub(super) async fn start(upnp: Upnp, pcp: Pcp) -> MockRouter {
        let table = Table::default();
        let http = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let ssdp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        // PCP's port is fixed, so each router has a loopback address of its own, made of a port that only it holds.
        let [high, low] = http.local_addr().unwrap().port().to_be_bytes();
        let gateway = Ipv4Addr::new(127, 53, high, low);
        let server = UdpSocket::bind((gateway, crab_nat::GATEWAY_PORT)).await.unwrap();
        let (kept, search) = (table.clone(), ssdp.local_addr().unwrap());
        let found =
            format!("HTTP/1.1 200 OK\r\nLOCATION: http://{}/root\r\n\r\n", http.local_addr().unwrap());
        tokio::spawn(answer_datagrams(ssdp, move |_| Some(found.clone().into_bytes())));
        let mappings = table.clone();
        tokio::spawn(answer_datagrams(server, move |request| match request[0] {
            0 => Some(nat_pmp(request, &mappings)),
            _ => (pcp != Pcp::OnlyNatPmp).then(|| pcp_map(request, pcp, &mappings)),
        }));
        let http = tokio::spawn(async move {
            while let Ok((client, _)) = http.accept().await {
                tokio::spawn(answer_http(client, upnp, table.clone()));
            }
        });
        MockRouter { table: kept, search, gateway, http }
    }

    pub(super) fn routers(&self) -> Routers {
        let MockRouter { search, gateway, .. } = *self;
        let search = Box::new(move || {
            let mut options = SearchOptions::default();
            // A router on the loopback interface is accepted only if it is listed.
            (options.broadcast_address, options.allowed_gateway_ips) = (search, vec![search.ip()]);
            vec![options]
        });
        Routers { search, timeout: Duration::from_secs(30), gateway: Box::new(move || Ok(gateway)) }
    }

    /// Loses its mappings, as in a restart.
    pub(super) fn forget(&self) {
        self.table.lock().unwrap().clear();
    }

    /// Stops answering UPnP's requests.
    pub(super) async fn fall_silent(&mut self) {
        self.http.abort();
        let _ = (&mut self.http).await;
    }

    pub(super) fn mapped(&self) -> Vec<String> {
        self.table.lock().unwrap().keys().cloned().collect()
    }
}

async fn answer_datagrams(socket: UdpSocket, answer: impl Fn(&[u8]) -> Option<Vec<u8>>) {
    let mut buffer = [0; 1500];
    while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
        if let Some(answer) = answer(&buffer[..length]) {
            let _ = socket.send_to(&answer, from).await;
        }
    }
}

/// Makes or removes a mapping; returns the granted lifetime.
fn grant(table: &Table, key: String, requested: &[u8], nonce: &[u8]) -> [u8; 4] {
    let mut table = table.lock().unwrap();
    if requested == [0; 4] {
        table.remove(&key);
        return [0; 4];
    }
    table.insert(key, nonce.to_vec());
    LIFETIME.to_be_bytes()
}

fn key(tcp: bool, port: &[u8]) -> String {
    format!("{} {}", if tcp { "TCP" } else { "UDP" }, u16::from_be_bytes([port[0], port[1]]))
}

/// RFC 6887, sections 7.2 and 11.1.
fn pcp_map(request: &[u8], pcp: Pcp, table: &Table) -> Vec<u8> {
    const NOT_AUTHORIZED: u8 = 2;
    let (nonce, key) = (&request[24..36], key(request[36] == 6, &request[40..42]));
    let mut answer = request[..60].to_vec();
    answer[1] |= 0x80;
    answer[4..24].fill(0);
    if pcp == Pcp::Refuses || table.lock().unwrap().get(&key).is_some_and(|known| known != nonce) {
        answer[3] = NOT_AUTHORIZED;
        return answer;
    }
    answer[4..8].copy_from_slice(&grant(table, key, &request[4..8], nonce));
    answer[44..].copy_from_slice(&EXTERNAL.to_ipv6_mapped().octets());
    answer
}

/// RFC 6886, sections 3.2 to 3.4.
fn nat_pmp(request: &[u8], table: &Table) -> Vec<u8> {
    let mut answer = vec![0, 128 + request[1], 0, 0, 0, 0, 0, 1];
    if request[1] == 0 {
        answer.extend(EXTERNAL.octets());
    } else {
        answer.extend(&request[4..8]);
        answer.extend(grant(table, key(request[1] == 2, &request[4..6]), &request[8..12], &[]));
    }
    answer
}

async fn answer_http(mut client: TcpStream, upnp: Upnp, table: Table) {
    let mut request = String::new();
    while !request.ends_with(if request.starts_with("GET") { "\r\n\r\n" } else { "</s:Envelope>" }) {
        let Ok(byte) = client.read_u8().await else { return };
        request.push(byte.into());
    }
    let (status, body) = match (request.split(' ').nth(1), upnp) {
        (Some("/root"), _) => (200, description(upnp)),
        (Some("/schema"), _) => (200, schema()),
        (_, Upnp::Hangs) => std::future::pending().await,
        _ => match action(&request, upnp, &table) {
            Ok(answer) => (200, envelope(&answer)),
            Err(code) => {
                let error = format!("<errorCode>{code}</errorCode><errorDescription>no</errorDescription>");
                (500, envelope(&format!("<Fault><detail><UPnPError>{error}</UPnPError></detail></Fault>")))
            }
        },
    };
    let header =
        format!("HTTP/1.1 {status} -\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", body.len());
    let _ = client.write_all((header + &body).as_bytes()).await;
}

fn action(request: &str, upnp: Upnp, table: &Table) -> Result<String, u16> {
    let is = |action: &str| request.contains(&format!("{SERVICE}#{action}"));
    let argument = |name: &str| request.split(&format!("<{name}>")).nth(1)?.split('<').next();
    if is("GetExternalIPAddress") {
        let external = if request.starts_with("POST /idle") { Ipv4Addr::UNSPECIFIED } else { EXTERNAL };
        let address = format!("<NewExternalIPAddress>{external}</NewExternalIPAddress>");
        return Ok(format!("<GetExternalIPAddressResponse>{address}</GetExternalIPAddressResponse>"));
    }
    if let Some(index) = argument("NewPortMappingIndex") {
        let table = table.lock().unwrap();
        let (key, to) = table.iter().nth(index.parse().unwrap()).ok_or(713_u16)?;
        let values = format!("{key} {} 1 0 - ", String::from_utf8_lossy(to));
        let names = "Protocol ExternalPort InternalClient InternalPort Enabled LeaseDuration PortMappingDescription RemoteHost";
        let fields = names
            .split(' ')
            .zip(values.split(' '))
            .map(|(name, value)| format!("<New{name}>{value}</New{name}>"));
        let fields: String = fields.collect();
        return Ok(format!(
            "<GetGenericPortMappingEntryResponse>{fields}</GetGenericPortMappingEntryResponse>"
        ));
    }
    let (protocol, port) = argument("NewProtocol").zip(argument("NewExternalPort")).ok_or(401_u16)?;
    let key = format!("{protocol} {port}");
    if is("DeletePortMapping") {
        return table.lock().unwrap().remove(&key).map(|_| "<DeletePortMappingResponse/>".into()).ok_or(714);
    }
    match upnp {
        _ if !is("AddPortMapping") => Err(401),
        Upnp::PermanentOnly if argument("NewLeaseDuration") != Some("0") => Err(725),
        Upnp::InvalidLease if argument("NewLeaseDuration") != Some("0") => Err(402),
        Upnp::NoRepeats if table.lock().unwrap().contains_key(&key) => Err(718),
        Upnp::Refuses(refused) if refused.to_string() == port => Err(606),
        _ => {
            let to = ["NewInternalClient", "NewInternalPort"].map(|name| argument(name).unwrap()).join(" ");
            table.lock().unwrap().insert(key, to.into_bytes());
            Ok("<AddPortMappingResponse/>".into())
        }
    }
}

fn envelope(body: &str) -> String {
    format!("<Envelope><Body>{body}</Body></Envelope>")
}

fn description(upnp: Upnp) -> String {
    let urls = "<SCPDURL>/schema</SCPDURL><controlURL>/control</controlURL>";
    let service = format!("<service><serviceType>{SERVICE}</serviceType>{urls}</service>");
    let idle = if matches!(upnp, Upnp::IdleFirst) {
        service.replace(">/control<", ">/idle<")
    } else {
        String::new()
    };
    format!("<root><device><serviceList>{idle}{service}</serviceList></device></root>")
}

fn schema() -> String {
    let arguments =
        ["NewExternalPort", "NewProtocol", "NewLeaseDuration", "NewInternalClient", "NewInternalPort"]
            .map(|name| format!("<argument><name>{name}</name><direction>in</direction></argument>"))
            .concat();
    let actions = ["AddPortMapping", "DeletePortMapping"]
        .map(|name| format!("<action><name>{name}</name><argumentList>{arguments}</argumentList></action>"));
    format!("<scpd><actionList>{}</actionList></scpd>", actions.concat())
}
