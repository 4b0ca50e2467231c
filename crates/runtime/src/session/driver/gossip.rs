//! Keeps the gossip of a closed session from members that were removed, also across restarts.

use driftless_protocol::session::message::Message;

use super::Driver;

/// The file with the creator's latest `Circle` message, from which the gossip key is derived.
const FILE: &str = "gossip-key";

impl Driver {
    pub(super) fn publish(&mut self, message: &Message) {
        if self.session.may_gossip(message) {
            if self.log_message(message) {
                self.parts.control.publish(self.session_id(), self.session.encipher(message));
            }
            return;
        }
        // A removed member has the newest key known here. Members that hear of a block directly will ask for it.
        let direct = match message {
            Message::Block(certified) => Message::Head { height: certified.block.height },
            other => other.clone(),
        };
        let connected = self.parts.control.connected();
        self.send(&connected, &direct);
    }

    /// Without the stored key this peer waits for another member to send it, so a failure is harmless.
    pub(super) fn restore_gossip_key(&mut self) {
        let stored = std::fs::read(self.parts.folder.path().join(FILE)).unwrap_or_default();
        if let Ok(Message::Circle(statement)) = Message::from_bytes(&stored) {
            self.stored_gossip_key = statement.content.out;
            self.session.restore_circle(statement);
        }
    }

    pub(super) fn store_gossip_key(&mut self) {
        let Some(statement) =
            self.session.circle().filter(|statement| statement.content.out > self.stored_gossip_key)
        else {
            return;
        };
        self.stored_gossip_key = statement.content.out;
        if let Err(error) = self.parts.folder.put(FILE, &Message::Circle(statement.clone()).to_bytes()) {
            tracing::warn!(%error, "cannot store the session's gossip key");
        }
    }
}
