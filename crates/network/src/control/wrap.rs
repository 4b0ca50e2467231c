//! A macro with which a wrapper around a libp2p behaviour delegates connection handling to it.

/// The handlers of `self.0`, which is of the type that is given.
macro_rules! leave_connections_to {
    ($inner:ty) => {
        type ConnectionHandler = THandler<$inner>;
        type ToSwarm = <$inner as NetworkBehaviour>::ToSwarm;

        fn handle_established_inbound_connection(
            &mut self,
            connection: ConnectionId,
            peer: PeerId,
            local: &Multiaddr,
            remote: &Multiaddr,
        ) -> Result<THandler<Self>, ConnectionDenied> {
            self.0.handle_established_inbound_connection(connection, peer, local, remote)
        }

        fn handle_established_outbound_connection(
            &mut self,
            connection: ConnectionId,
            peer: PeerId,
            address: &Multiaddr,
            role: Endpoint,
            port_use: PortUse,
        ) -> Result<THandler<Self>, ConnectionDenied> {
            self.0.handle_established_outbound_connection(connection, peer, address, role, port_use)
        }

        fn on_connection_handler_event(
            &mut self,
            peer: PeerId,
            connection: ConnectionId,
            event: THandlerOutEvent<Self>,
        ) {
            self.0.on_connection_handler_event(peer, connection, event);
        }
    };
}

pub(crate) use leave_connections_to;
