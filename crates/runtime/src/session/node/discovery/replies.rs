//! A joiner's reply to an invitation that it cannot reach. The inviter stores it and dials the joiner, which opens the
//! inviter's NAT or firewall for the joiner's own dials. A reply grants nothing and holds no secret.

use std::cmp::Reverse;
use std::path::PathBuf;

use data_encoding::BASE32_NOPAD;
use driftless_protocol::basics::wire;
use driftless_protocol::{Hash, PeerKey};
use libp2p::Multiaddr;

use super::addresses::with_tcp;
use super::listen::is_public;
use crate::store::{SessionFolder, StoreError};
use driftless_network::control::{ip_of, is_relayed};

/// Each reply is a file in the session's folder, whose name is this and the joiner's key.
const FILE: &str = "reply-";
const MAX_STORED: usize = 64;
const MAX_ADDRESSES: usize = 4;
const MAX_BYTES: usize = 2048;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply {
    /// The beginning of the session's ID.
    session: [u8; 4],
    pub key: PeerKey,
    addresses: Vec<Multiaddr>,
}

impl Reply {
    pub const PREFIX: &str = "driftless-reply1-";

    /// Keeps only public addresses and host names, such as that of a dynamic DNS service.
    fn with(session: [u8; 4], key: PeerKey, given: impl Iterator<Item = Multiaddr>) -> Reply {
        let mut reply = Reply { session, key, addresses: Vec::new() };
        let is_outside = |address: &Multiaddr| ip_of(address).is_none_or(|ip| is_public(ip.to_canonical()));
        for address in given.filter(|address| is_outside(address) && !is_relayed(address)) {
            if reply.addresses.len() < MAX_ADDRESSES && !reply.addresses().contains(&address) {
                reply.addresses.push(address);
            }
        }
        reply
    }

    pub fn new(session: Hash, key: PeerKey, addresses: Vec<Multiaddr>) -> Reply {
        Reply::with(beginning(session), key, addresses.into_iter())
    }

    pub fn is_for(&self, session: Hash) -> bool {
        self.session == beginning(session)
    }

    /// Where to dial. A QUIC address stands for TCP on the same port too.
    pub(crate) fn addresses(&self) -> Vec<Multiaddr> {
        self.addresses.iter().cloned().flat_map(with_tcp).collect()
    }

    pub fn to_text(&self) -> String {
        let addresses: Vec<Vec<u8>> = self.addresses.iter().map(Multiaddr::to_vec).collect();
        let mut bytes = wire::encode(&(self.session, self.key, addresses));
        bytes.extend(beginning(Hash::of(&bytes)));
        format!("{}{}", Reply::PREFIX, BASE32_NOPAD.encode(&bytes).to_lowercase())
    }

    /// Finds a reply in a message, which may have broken or quoted its line. `None` if there is no whole one.
    pub fn from_text(text: &str) -> Option<Reply> {
        // Lines are also broken at the prefix's hyphens.
        text.split("reply1-").skip(1).find_map(Reply::from_beginning_of)
    }

    fn from_beginning_of(text: &str) -> Option<Reply> {
        let mut encoded = String::new();
        text.split(|c: char| !c.is_ascii_alphanumeric()).find_map(|piece| {
            encoded.push_str(&piece.to_uppercase());
            Reply::from_bytes(&BASE32_NOPAD.decode(encoded.as_bytes()).ok()?)
        })
    }

    fn from_bytes(bytes: &[u8]) -> Option<Reply> {
        let (payload, _) =
            bytes.split_last_chunk().filter(|(payload, sum)| **sum == beginning(Hash::of(payload)))?;
        let (session, key, addresses): ([u8; 4], PeerKey, Vec<Vec<u8>>) =
            wire::decode("reply", payload, MAX_BYTES).ok()?;
        let addresses = addresses.into_iter().filter_map(|bytes| Multiaddr::try_from(bytes).ok());
        Some(Reply::with(session, key, addresses)).filter(|reply| !reply.addresses.is_empty())
    }

    /// Replaces the same joiner's earlier reply, or the oldest one if there are too many.
    pub fn store(&self, folder: &SessionFolder) -> Result<(), StoreError> {
        folder.put(&format!("{FILE}{}", self.key), self.to_text().as_bytes())?;
        for path in newest_first(folder).into_iter().skip(MAX_STORED) {
            // One that stays is not read.
            let _ = std::fs::remove_file(path);
        }
        Ok(())
    }

    /// The stored replies that can be read.
    pub(crate) fn stored(folder: &SessionFolder) -> Vec<Reply> {
        let paths = newest_first(folder).into_iter().take(MAX_STORED);
        paths.filter_map(|path| Reply::from_text(&std::fs::read_to_string(path).ok()?)).collect()
    }
}

fn newest_first(folder: &SessionFolder) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder.path()).into_iter().flatten().flatten();
    let replies = entries.filter(|entry| entry.file_name().to_string_lossy().starts_with(FILE));
    let mut paths: Vec<PathBuf> = replies.map(|entry| entry.path()).filter(|path| path.is_file()).collect();
    paths.sort_by_cached_key(|path| Reverse(path.metadata().and_then(|file| file.modified()).ok()));
    paths
}

fn beginning(hash: Hash) -> [u8; 4] {
    let [a, b, c, d, ..] = hash.0;
    [a, b, c, d]
}

#[cfg(test)]
mod tests {
    use super::*;
    use driftless_network::control::both;

    fn reply(key: u8, socket: &str) -> Reply {
        Reply::new(Hash([1; 32]), PeerKey([key; 32]), both(socket.parse().unwrap()))
    }

    #[test]
    fn a_reply_is_found_in_a_message_and_damage_is_noticed() {
        let reply = reply(2, "203.0.113.5:4001");
        let text = reply.to_text();
        assert_eq!(
            text,
            "driftless-reply1-aeaqcaicaibaeaqcaibaeaqcaibaeaqcaibaeaqcaibaeaqcaibaeaqcaiaqwbglabyqleicb6q42a4jckpfw"
        );
        let (first, second) = text.split_at(50);
        for message in [
            format!("Subject: {first}...\n{}", text.replace('-', "-\n")),
            format!("Run `driftless accept {text}`. Thanks"),
            format!("> {first}\r\n> {second}\r\nAnn"),
        ] {
            assert_eq!(Reply::from_text(&message).as_ref(), Some(&reply));
        }
        for at in "driftless-".len()..text.len() {
            let mut changed = text.clone();
            changed.replace_range(at..=at, if &text[at..=at] == "a" { "b" } else { "a" });
            assert_eq!((Reply::from_text(&changed), Reply::from_text(&text[..at])), (None, None));
        }
        for socket in ["192.168.1.1:80", "0.0.0.0:80", "[::ffff:192.168.1.1]:80"] {
            let private = Reply { addresses: both(socket.parse().unwrap()), ..reply };
            assert_eq!(Reply::from_text(&private.to_text()), None, "{socket}");
        }
    }

    #[test]
    fn a_folder_keeps_one_reply_for_each_of_64_joiners() {
        let dir = tempfile::tempdir().unwrap();
        let folder = SessionFolder::at(dir.path());
        reply(0, "203.0.113.5:1").store(&folder).unwrap();
        reply(0, "203.0.113.6:1").store(&folder).unwrap();
        assert_eq!(Reply::stored(&folder), [reply(0, "203.0.113.6:1")]);
        (1..66).for_each(|key| reply(key, "203.0.113.5:1").store(&folder).unwrap());
        assert_eq!(newest_first(&folder).len(), 64);
    }
}
