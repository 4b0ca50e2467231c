//! Four nodes in one process, over real sockets and disks.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use driftless_protocol::agreed::block::Guest;
use driftless_protocol::agreed::charter::Charter;
use driftless_protocol::agreed::circle::Cipher;
use driftless_protocol::agreed::committee::{Committee, QuorumRule};
use driftless_protocol::agreed::invitation::Ticket;
use driftless_protocol::agreed::manifest::{
    Admission, Data, DataFile, DeadlineBounds, EXTENSIBLE_RULES, Manifest, SignedManifest, TABLE_RULES,
    Training,
};
use driftless_protocol::basics::identity::Signer;
use driftless_protocol::basics::time::Span;
use driftless_protocol::method::Method;
use driftless_protocol::model::{GptShape, Model};
use driftless_protocol::session::event::{Ending, Event};
use driftless_protocol::session::message::Message;
use driftless_protocol::{Hash, PeerKey};
use libp2p::Multiaddr;

use super::{
    JoinHooks, Listen, Node, NodeOptions, Reading, SessionFiles, SessionHandle, SessionOptions, create_folder,
};
use crate::engine::device::Compute;
use crate::session::driver::NetEvent;
use crate::session::readers::follower_ticket;
use crate::store::Folder;
use driftless_network::bandwidth::Caps;
use driftless_network::blobs::{BlobStore, DataPlane, Hooks, Source, Welcome};

const TEXT: &[u8] = driftless_compute::TINY_SHAKESPEARE;

fn manifest(keys: Vec<PeerKey>, stop_at: u64) -> Manifest {
    let corpus = driftless_compute::Corpus::embedded(TEXT, 32, [7; 32]).unwrap();
    let file = DataFile { name: "text".into(), length: TEXT.len() as u64, root: Hash::of(TEXT) };
    let data = Data::Public { files: vec![file], samples_per_epoch: corpus.samples() };
    let mut preset = Manifest::preset("gpt:tiny").unwrap();
    preset.model = Model::Gpt(GptShape { layers: 2, heads: 2, width: 32, context: 32, vocabulary: 256 });
    let Method::StreamingDiLoCo(method) = &mut preset.method else { unreachable!() };
    (method.fragments, method.period) = (2, 4);
    preset.training =
        Training { batch: 4, learning_rate: 3e-3, warmup: 0.05, budget_tokens: stop_at, ..preset.training };
    let mut manifest = Manifest {
        name: "test".into(),
        seed: [7; 32],
        stop_at: Some(stop_at),
        deadline: DeadlineBounds { minimum: Span::seconds(5), maximum: Span::seconds(15) },
        ..preset.manifest(Committee::Named { keys, quorum: QuorumRule::TwoThirds }, data)
    };
    let genesis = Charter::new(manifest.clone()).unwrap().genesis_state().digest();
    manifest.genesis = genesis;
    manifest
}

struct Peer {
    node: Node,
    address: Multiaddr,
}

async fn start(dir: PathBuf) -> Peer {
    let control = vec!["/ip4/127.0.0.1/udp/0/quic-v1".parse().unwrap()];
    let listen = Listen::At { control, data: "127.0.0.1:0".parse().unwrap() };
    let options = NodeOptions { dir, listen, advertise: Vec::new(), proxy: None };
    let node = Node::start(options).await.unwrap();
    let address = node.listen_addresses()[0].clone();
    Peer { node, address }
}

fn options(peers: Vec<(Option<PeerKey>, Multiaddr)>) -> SessionOptions {
    SessionOptions {
        contribute: true,
        stand: false,
        invited: None,
        ticket: None,
        keep_history: true,
        checkpoint_every: 4,
        writes_per_day: driftless_protocol::session::WRITES_PER_DAY,
        peers,
        compute: Compute::cpu(1),
        caps: Caps::default(),
    }
}

/// Every (height, digest) that a session certified until it ended, and its validation loss.
async fn watch(mut handle: SessionHandle) -> (Vec<(u64, Hash)>, Option<f64>, Ending) {
    let (mut blocks, mut loss) = (Vec::new(), None);
    while let Some(event) = handle.events.recv().await {
        match event.event {
            Event::Block { height, digest, .. } => blocks.push((height, digest)),
            Event::Evaluated { loss: found, .. } => loss = Some(found),
            Event::Warning(text) => eprintln!("warning: {text}"),
            _ => {}
        }
    }
    (blocks, loss, handle.wait().await.unwrap())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn four_nodes_train_a_text_and_end_with_the_same_bits() {
    let folder = tempfile::tempdir().unwrap();
    let text = folder.path().join("text");
    std::fs::write(&text, TEXT).unwrap();
    let dirs: Vec<PathBuf> = (0..4).map(|i| folder.path().join(format!("peer-{i}"))).collect();
    let signers: Vec<Signer> =
        dirs.iter().map(|dir| Folder::create(dir).unwrap().identity_or_new().unwrap()).collect();
    let mut keys: Vec<PeerKey> = signers.iter().map(Signer::key).collect();
    keys.sort_unstable();
    // 6 stream-0 slots of 4 peers x 4 steps x 4 samples x 32 tokens.
    let manifest = SignedManifest::seal(manifest(keys, 6 * 4 * 4 * 4 * 32), &signers[0]).unwrap();
    let mut peers = Vec::new();
    for dir in dirs {
        peers.push(start(dir).await);
    }
    let files = SessionFiles { data: vec![text], ..SessionFiles::default() };
    let known: Vec<(Option<PeerKey>, Multiaddr)> =
        peers.iter().map(|peer| (Some(peer.node.key()), peer.address.clone())).collect();
    let mut running = Vec::new();
    for peer in &peers {
        let session = create_folder(peer.node.folder(), &manifest, &files).unwrap();
        let handle = peer.node.open(session, options(known.clone())).await.unwrap();
        running.push(tokio::spawn(watch(handle)));
    }
    let mut outcomes = Vec::new();
    for task in running {
        outcomes.push(task.await.unwrap());
    }
    let (blocks, loss, _) = outcomes[0].clone();
    assert!(blocks.len() >= 11, "two streams of six slots, the last one open: {blocks:?}");
    assert!(loss.unwrap() < 5.0);
    for (others, other_loss, ending) in &outcomes {
        assert_eq!(*ending, Ending::Complete);
        assert_eq!(*others, blocks);
        assert_eq!(*other_loss, loss);
    }
    for peer in peers {
        peer.node.shutdown().await;
    }
}

/// A session whose only member is its creator.
struct Ward {
    creator: Peer,
    signer: Signer,
    manifest: SignedManifest,
    session: Hash,
    running: SessionHandle,
}

async fn create_ward(folder: &Path) -> Ward {
    create(folder, |manifest, key| {
        (manifest.rules, manifest.committee) = (TABLE_RULES, Committee::SoleVoter { key });
        manifest.data = Data::Private { max_tokens_per_slot: 1 << 20 };
    })
    .await
}

/// `adjust` gets the manifest and the creator's key.
async fn create(folder: &Path, adjust: fn(&mut Manifest, PeerKey)) -> Ward {
    let text = folder.join("text");
    std::fs::write(&text, TEXT).unwrap();
    let dir = folder.join("founder");
    let signer = Folder::create(&dir).unwrap().identity_or_new().unwrap();
    let key = signer.key();
    let admission = Admission::Invitation { issuer: key };
    let mut manifest = Manifest { admission, stop_at: None, ..manifest(vec![key], 1 << 20) };
    adjust(&mut manifest, key);
    let genesis = Charter::new(manifest.clone()).unwrap().genesis_state().digest();
    let manifest = SignedManifest::seal(Manifest { genesis, ..manifest }, &signer).unwrap();
    let creator = start(dir).await;
    let files = SessionFiles { data: vec![text], ..SessionFiles::default() };
    let session = create_folder(creator.node.folder(), &manifest, &files).unwrap();
    let running = creator.node.open(session, options(Vec::new())).await.unwrap();
    Ward { creator, signer, manifest, session, running }
}

/// A connected peer that was not invited.
async fn non_member_of(ward: &Ward, folder: &Path) -> Peer {
    let non_member = start(folder.join("stranger")).await;
    let key = ward.signer.key();
    non_member.node.inner.control.dial(ward.creator.address.clone(), Some(key));
    let mut connected = non_member.node.inner.router.connected();
    connected.wait_for(|peers| peers.contains_key(&key)).await.unwrap();
    non_member
}

/// A data plane with the key of `peer`, and the address of the creator's.
fn data_plane(peer: &Peer, creator: &Peer) -> (DataPlane, Source) {
    let store = Arc::new(BlobStore::open(peer.node.folder().path().join("blobs")).unwrap());
    let hooks = Hooks { welcome: Arc::new(|_| Welcome::No), accept: Arc::new(|_, _, _| false) };
    let seed = peer.node.inner.seed;
    let (plane, _events) =
        DataPlane::bind("127.0.0.1:0".parse().unwrap(), seed, store, Caps::default(), hooks).unwrap();
    let ports = creator.node.inner.data_ports.taken().borrow().clone();
    let addresses = ports.into_iter().map(|port| (Ipv4Addr::LOCALHOST, port).into()).collect();
    (plane, Source { peer: creator.node.key(), addresses })
}

/// Gossip travels through non-members, so it is encrypted, and the key changes after each revocation.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_members_understand_the_gossip_of_a_closed_session() {
    let folder = tempfile::tempdir().unwrap();
    let mut ward = create_ward(folder.path()).await;
    let non_member = non_member_of(&ward, folder.path()).await;
    let mut events = non_member.node.inner.router.attach(ward.session).await;
    non_member.node.inner.control.join_session(ward.session).await;
    let mut hear = async || loop {
        if let NetEvent::Message { bytes, gossip: Some(_), .. } = events.recv().await.unwrap() {
            return bytes;
        }
    };
    let charter = Charter::new(ward.manifest.manifest().clone()).unwrap();
    let cipher = Cipher::new(&charter, None);
    let heard = hear().await;
    assert!(Message::from_bytes(&heard).is_err() && cipher.open(&heard).is_some());

    assert!(ward.running.control().revoke(PeerKey([7; 32])).await);
    let last = loop {
        if let Event::Revoked { height, .. } = ward.running.events.recv().await.unwrap().event {
            break height;
        }
    };
    while let Some(message) = cipher.open(&hear().await) {
        let Ok(Message::Block(certified)) = Message::from_bytes(&message) else { continue };
        assert!(certified.block.height <= last, "a peer with only the manifest can decrypt later blocks");
    }
    drop(ward.running);
    non_member.node.shutdown().await;
    ward.creator.node.shutdown().await;
}

/// A private session refuses every request of an uninvited peer, on both planes, and keeps running.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closed_session_answers_only_invited_peers() {
    let folder = tempfile::tempdir().unwrap();
    let ward = create_ward(folder.path()).await;
    let non_member = non_member_of(&ward, folder.path()).await;
    let Ward { creator, signer, manifest, session, mut running } = ward;
    let key = signer.key();
    let blob = loop {
        let event = running.events.recv().await.unwrap();
        if let Event::Announced { root, length, .. } = event.event {
            break (root, length);
        }
    };

    let ask = async |question: &Message| {
        let reply = non_member.node.inner.control.request(session, key, question.to_bytes()).await.unwrap();
        Message::from_reply_bytes(&reply).unwrap()
    };
    let own = non_member.node.key();
    let [mine, anothers] =
        [own, PeerKey([7; 32])].map(|joiner| Ticket::issue(&signer, session, 1).admit(session, joiner));
    let forged = Ticket::issue(non_member.node.signer(), session, 1).admit(session, own);
    let bound = Ticket::issue_to(Guest::Key(PeerKey([7; 32])), &signer, session, 2).admit(session, own);
    let revoked = Ticket::issue(&signer, session, 3);
    assert!(running.control().revoke(revoked.key()).await);
    while !matches!(running.events.recv().await.unwrap().event, Event::Revoked { .. }) {}
    let questions = [
        Message::GetManifest,
        Message::GetBlocks { from: 1 },
        Message::GetSnapshot { since: 0 },
        Message::GetPeers,
        Message::GetStatements,
        Message::DialBack,
        Message::Hello { data: Vec::new(), known: false },
        Message::Show(anothers),
        Message::Show(forged),
        Message::Show(bound),
        Message::Show(revoked.admit(session, own)),
    ];
    for question in &questions {
        assert_eq!(ask(question).await, Message::Refused, "{question:?}");
    }
    let (plane, source) = data_plane(&non_member, &creator);
    assert!(
        plane.fetch(blob.0, blob.1, vec![source.clone()]).await.is_err(),
        "a site's update was served to a non-member"
    );

    assert!(matches!(ask(&Message::Show(mine)).await, Message::Hello { .. }));
    assert_eq!(ask(&Message::GetManifest).await, Message::Manifest(manifest.to_bytes()));
    plane.fetch(blob.0, blob.1, vec![source]).await.unwrap();
    assert!(running.events.recv().await.is_some(), "the session continues");
    plane.close().await;
    drop(running);
    non_member.node.shutdown().await;
    creator.node.shutdown().await;
}

async fn create_invited(folder: &Path) -> Ward {
    create(folder, |manifest, creator| {
        (manifest.rules, manifest.committee) = (EXTENSIBLE_RULES, Committee::Elected { creator });
        (manifest.invited_readers, manifest.owner) = (true, Some(creator));
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_invited_session_gives_nothing_to_a_peer_that_has_only_its_address() {
    let folder = tempfile::tempdir().unwrap();
    let ward = create_invited(folder.path()).await;
    let (non_member, session) = (non_member_of(&ward, folder.path()).await, ward.session);
    let (control, own) = (&non_member.node.inner.control, non_member.node.key());
    let charter = Charter::new(ward.manifest.manifest().clone()).unwrap();
    let mut events = non_member.node.inner.router.attach(session).await;
    control.join_session(session).await;
    let hello = Message::Hello { data: Vec::new(), known: false };
    control.send(session, ward.signer.key(), hello.to_bytes()).unwrap();
    let (mut overheard, mut has_gossip) = (None, false);
    while overheard.is_none() || !has_gossip {
        let NetEvent::Message { bytes, gossip, .. } = events.recv().await.unwrap() else { continue };
        match Message::from_bytes(&bytes) {
            Err(_) if gossip.is_some() => has_gossip = Cipher::new(&charter, None).open(&bytes).is_some(),
            Ok(shown @ Message::Show(_)) => overheard = Some(shown),
            other => assert!(matches!(other, Ok(Message::Hello { .. })), "{other:?}"),
        }
    }

    let ask = async |question: &Message| {
        let reply = control.request(session, ward.signer.key(), question.to_bytes()).await.unwrap();
        Message::from_reply_bytes(&reply).unwrap()
    };
    let show = |ticket: Ticket| Message::Show(ticket.admit(session, own));
    for question in [
        overheard.unwrap(),
        show(Ticket::issue(non_member.node.signer(), session, 0)),
        show(Ticket::issue_to(Guest::Key(PeerKey([7; 32])), &ward.signer, session, 1)),
        hello,
        Message::GetManifest,
        Message::GetBlocks { from: 1 },
        Message::GetSnapshot { since: 0 },
        Message::GetPeers,
    ] {
        assert_eq!(ask(&question).await, Message::Refused, "{question:?}");
    }
    let (plane, source) = data_plane(&non_member, &ward.creator);
    let dataset = || plane.fetch(Hash::of(TEXT), TEXT.len() as u64, vec![source.clone()]);
    assert!(dataset().await.is_err());

    assert!(matches!(ask(&show(follower_ticket(&charter).unwrap())).await, Message::Hello { .. }));
    dataset().await.unwrap();
    drop(ward.running);
    non_member.node.shutdown().await;
    ward.creator.node.shutdown().await;
}

/// A joiner took any peer that answered its hello for a source. That peer learned the files' hashes, and could fetch them back.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_joiner_exchanges_files_only_with_peers_that_have_the_manifest() {
    let folder = tempfile::tempdir().unwrap();
    let ward = create_invited(folder.path()).await;
    let (joiner, other) =
        (start(folder.path().join("joiner")).await, start(folder.path().join("other")).await);
    let mut events = other.node.inner.router.attach(ward.session).await;
    other.node.inner.control.dial(joiner.address.clone(), None);
    joiner.node.inner.router.connected().wait_for(|peers| !peers.is_empty()).await.unwrap();
    let answering = async {
        while let Some(event) = events.recv().await {
            let NetEvent::Request { bytes, reply, .. } = event else { continue };
            assert_eq!(Message::from_bytes(&bytes).unwrap(), Message::GetManifest);
            reply.send(Message::Hello { data: Vec::new(), known: true }.to_bytes());
        }
    };
    let invitation = ward.creator.node.invitation(ward.session, &ward.running.status.borrow()).unwrap();
    let (reading, mut progress) = (Reading { columns: &[], note: &|_| () }, drop);
    let hooks = JoinHooks { progress: &mut progress, outage: &|_| (), model: None };
    tokio::select! {
        joined = joiner.node.join(&invitation, Vec::new(), reading, Caps::default(), hooks) => assert_eq!(joined.unwrap(), ward.session),
        () = answering => unreachable!("the other node is still running"),
    }
    drop(ward.running);
    for peer in [joiner, other, ward.creator] {
        peer.node.shutdown().await;
    }
}

/// A joiner that was still connected to its relay did not notice that it had lost the peer behind it. If that peer came back
/// quickly, the broken transfer counted as a fruitless attempt, and two of those ended the download.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn losing_its_source_is_an_outage_for_a_joiner_that_stays_connected_to_a_relay() {
    let folder = tempfile::tempdir().unwrap();
    let ward = create_invited(folder.path()).await;
    let (joiner, relay) =
        (start(folder.path().join("joiner")).await, start(folder.path().join("relay")).await);
    relay.node.inner.control.dial(joiner.address.clone(), None);
    joiner.node.inner.router.connected().wait_for(|peers| !peers.is_empty()).await.unwrap();
    assert_eq!(joiner.node.connected(), [relay.node.key()]);

    let invitation = ward.creator.node.invitation(ward.session, &ward.running.status.borrow()).unwrap();
    let (source, reports) = (ward.signer.key(), std::sync::Mutex::new(Vec::new()));
    let report = |has_begun| reports.lock().unwrap().push(has_begun);
    let (peer, was_outage) = joiner.node.await_peers(&invitation, source, &report).await.unwrap();
    assert_eq!((peer, was_outage, reports.into_inner().unwrap()), (source, true, vec![true, false]));
    drop(ward.running);
    for peer in [joiner, relay, ward.creator] {
        peer.node.shutdown().await;
    }
}
