//! Options for the additional port on which `skylark up` serves gRPC clients.

use std::net::SocketAddr;

use clap::Args;
use tracing::warn;

use crate::server::listen::{BindError, DEFAULT_BROKER_PORT, Listener};

/// The port of Apache's proxy, which the examples of the gRPC clients use.
const DEFAULT_PORT: u16 = 8081;

/// gRPC options of `skylark up`.
#[derive(Clone, Debug, Default, Args)]
pub(crate) struct GrpcPortArgs {
    /// Extra port for gRPC; 0 picks a free port [default: 8081, if free].
    #[arg(long, value_name = "PORT")]
    grpc_port: Option<u16>,
    /// Do not listen on port 8081.
    #[arg(long, conflicts_with = "grpc_port")]
    no_grpc_port: bool,
}

impl GrpcPortArgs {
    /// Returns whether the user chose the port.
    pub(crate) fn is_explicit(&self) -> bool {
        self.grpc_port.is_some()
    }

    /// Binds the port on the broker's interface. `namesrv` and `broker` are the configured listen addresses.
    pub(crate) async fn bind(&self, namesrv: SocketAddr, broker: SocketAddr) -> Result<Option<Listener>, BindError> {
        match self.port(namesrv.port(), broker.port()) {
            Some(port) => self.bind_address(SocketAddr::new(broker.ip(), port)).await,
            None => Ok(None),
        }
    }

    /// Returns the port to bind. A server on other ports is usually one of several, so it leaves the default port alone.
    fn port(&self, namesrv: u16, broker: u16) -> Option<u16> {
        let has_default_ports = broker == DEFAULT_BROKER_PORT && ![0, DEFAULT_PORT].contains(&namesrv);
        self.grpc_port.or((has_default_ports && !self.no_grpc_port).then_some(DEFAULT_PORT))
    }

    async fn bind_address(&self, address: SocketAddr) -> Result<Option<Listener>, BindError> {
        match Listener::bind(address, "--grpc-port").await {
            Err(error) if !self.is_explicit() => {
                warn!("{error}. gRPC clients can use the NameServer's or the broker's port instead");
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_port_is_used_only_with_the_default_broker_port() {
        let default = GrpcPortArgs::default();
        assert_eq!(default.port(9876, 10911), Some(8081));
        for (namesrv, broker) in [(0, 0), (9876, 0), (0, 10911), (9877, 10921), (8081, 10911)] {
            assert_eq!(default.port(namesrv, broker), None, "{namesrv} {broker}");
        }
        assert_eq!(GrpcPortArgs { no_grpc_port: true, grpc_port: None }.port(9876, 10911), None);
        assert_eq!(GrpcPortArgs { no_grpc_port: false, grpc_port: Some(7) }.port(0, 0), Some(7));
    }

    #[tokio::test]
    async fn port_in_use_is_fatal_only_if_the_user_chose_it() {
        let other = Listener::bind(([127, 0, 0, 1], 0).into(), "").await.expect("a free port");
        assert!(GrpcPortArgs::default().bind_address(other.address()).await.expect("no error").is_none());
        let explicit = GrpcPortArgs { no_grpc_port: false, grpc_port: Some(other.address().port()) };
        let error = explicit.bind_address(other.address()).await.expect_err("the port is in use");
        assert!(error.0.contains("--grpc-port"), "{error}");
    }
}
