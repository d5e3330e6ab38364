//! The handshake that starts each connection between Raft nodes, and a slave's connection to a master with users. It sets up
//! encryption and authenticates both nodes.
//!
//! 1. Each node sends a hello with its requirements and a random nonce, the dialing node first.
//! 2. If either node requires encryption, they start TLS.
//! 3. If the nodes have inner credentials, the dialing node sends its access key and a proof that it has the secret.
//!    The accepting node checks the proof and responds with its own.
//! 4. If the dialing node's hello is a [member query](super::member_query), the accepting node answers it and closes.
//!
//! A proof is an HMAC-SHA256 over the sender's role, both hellos and the TLS channel binding. The nonces prevent a
//! replay, and the channel binding prevents a man in the middle, so the nodes need not verify certificates.
//!
//! Invariant (SEC-5): the state machine learns of a connection only after the handshake has succeeded.

use std::io;
use std::sync::Arc;

use ring::hmac;
use skylark_core::auth::AccessControl;
use skylark_core::config::BrokerConfig;
use skylark_core::settings::TlsMode;
use skylark_core::wire::ha::{RAFT_HEADER_BYTES, RAFT_MAGIC, encode_raft};
use skylark_core::wire::sign::{Credentials, Secret};
use subtle::ConstantTimeEq;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::clock::Clock;
use crate::server::member_query::GroupView;
use crate::server::sign_ins::{self, Failure, Protocol};
use crate::tls::{Acceptor, Connector, Socket, TlsError};

/// The first byte of every handshake frame. In an envelope, this byte is a protocol version, so a release that has no
/// handshake reports a version mismatch.
const HANDSHAKE_TAG: u8 = 0;
/// Maximum size of a handshake frame's content, in bytes.
const MAX_FRAME_BYTES: usize = 1024;
/// Maximum size of the response to a member query, in bytes.
const MAX_VIEW_BYTES: usize = 16 << 10;
/// The flags in the first byte of a hello. A node ignores unknown flags, and any bytes after the nonce.
const REQUIRES_TLS: u8 = 1;
const HAS_CREDENTIALS: u8 = 2;
const IS_QUERY: u8 = 4;
const NONCE_BYTES: usize = 32;
const PROOF_BYTES: usize = 32;

const OLD_RELEASE: &str = "the peer runs a Skylark release with an older Raft protocol; stop all nodes, then start the \
                           same release on each";
const CLOSED: &str = "the peer closed the connection during the handshake: it runs an older Skylark release, or it does \
                      not accept this node's address, for example because this node was removed from the Raft group; \
                      see the peer's log";
const WRONG_CREDENTIALS: &str = "authentication failed; set the same innerClientAuthenticationCredentials on all nodes";

/// A node's requirements for its replication connections.
#[derive(Debug)]
pub struct PeerSecurity {
    requires_tls: bool,
    /// Whether the node proves its identity, and demands a proof. A master needs no credentials of its own for that,
    /// because it responds with the secret of the super user that its slave presents.
    authenticates: bool,
    credentials: Option<Credentials>,
    access: Arc<AccessControl>,
}

/// The role of a node in a handshake.
#[derive(Clone, Copy)]
enum Role {
    Dialer,
    Acceptor,
}

/// The data that a proof covers: the hello of the dialing node, that of the accepting node, and the channel binding.
struct Transcript([Vec<u8>; 3]);

impl Transcript {
    fn proof(&self, role: Role, secret: &Secret) -> hmac::Tag {
        let mut mac = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, secret.reveal().as_bytes()));
        mac.update(b"skylark raft handshake");
        mac.update(&[role as u8]);
        for part in &self.0 {
            mac.update(&(part.len() as u32).to_be_bytes());
            mac.update(part);
        }
        mac.sign()
    }

    fn is_valid(&self, role: Role, secret: &Secret, proof: &[u8]) -> bool {
        self.proof(role, secret).as_ref().ct_eq(proof).into()
    }
}

impl PeerSecurity {
    pub(crate) fn new(config: &BrokerConfig, access: Arc<AccessControl>) -> Self {
        let has_certificate = config.tls.mode != TlsMode::Disabled && !config.tls.cert.is_empty();
        let requires_tls = config.tls_client.is_enabled() || config.tls.mode == TlsMode::Enforcing || has_certificate;
        let authenticates = config.auth.inner.is_some() || config.auth.authentication && !config.raft.enabled;
        Self { requires_tls, authenticates, credentials: config.auth.inner.clone(), access }
    }

    /// Performs the dialing node's side of the handshake on a plaintext connection to `address`.
    pub(crate) async fn connect(&self, address: &str, socket: Socket) -> io::Result<Socket> {
        self.dial(address, socket, self.hello()?).await
    }

    /// Asks the peer at `address` for its members. The error's kind is `ConnectionAborted` if the peer does not admit this
    /// host's address, and `Other` if the settings of the two hosts do not match.
    pub(crate) async fn query(&self, address: &str, socket: Socket) -> io::Result<GroupView> {
        let mut hello = self.hello()?;
        hello[0] |= IS_QUERY;
        let response = read_frame_within(&mut self.dial(address, socket, hello).await?, MAX_VIEW_BYTES).await?;
        GroupView::decode(&response).ok_or_else(|| io::Error::other("the peer's list of members is malformed"))
    }

    async fn dial(&self, address: &str, mut socket: Socket, own: Vec<u8>) -> io::Result<Socket> {
        let exchange = async {
            write_frame(&mut socket, &own).await?;
            read_frame(&mut socket).await
        };
        let peer = exchange.await.map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => {
                io::Error::new(io::ErrorKind::ConnectionAborted, CLOSED)
            }
            _ => error,
        })?;
        let mut socket = match (self.negotiate(&peer)?, socket) {
            (true, Socket::Plain(stream)) => {
                Connector::unverified().map_err(io::Error::other)?.connect(address, stream).await?
            }
            (_, socket) => socket,
        };
        let Some(Credentials { access_key, secret }) = &self.credentials else { return Ok(socket) };
        let transcript = Transcript([own, peer, socket.channel_binding()?.into()]);
        let proof = transcript.proof(Role::Dialer, secret);
        write_frame(&mut socket, &[proof.as_ref(), access_key.as_bytes()].concat()).await?;
        let proof = read_frame(&mut socket).await?;
        if transcript.is_valid(Role::Acceptor, secret, &proof) {
            Ok(socket)
        } else {
            Err(io::Error::other(WRONG_CREDENTIALS))
        }
    }

    fn hello(&self) -> io::Result<Vec<u8>> {
        let mut hello = vec![0; 1 + NONCE_BYTES];
        hello[0] = (u8::from(self.requires_tls) * REQUIRES_TLS) | (u8::from(self.authenticates) * HAS_CREDENTIALS);
        getrandom::fill(&mut hello[1..]).map_err(|error| io::Error::other(error.to_string()))?;
        Ok(hello)
    }

    /// Checks the peer's hello, and returns whether the connection must use TLS.
    fn negotiate(&self, hello: &[u8]) -> io::Result<bool> {
        let flags = hello.first().filter(|_| hello.len() > NONCE_BYTES);
        let flags = flags.ok_or_else(|| io::Error::other("the peer's handshake is malformed"))?;
        let missing = match (self.authenticates, flags & HAS_CREDENTIALS != 0) {
            (true, false) => "the peer",
            (false, true) => "this broker",
            _ => return Ok(self.requires_tls || flags & REQUIRES_TLS != 0),
        };
        Err(io::Error::other(format!(
            "{missing} has no innerClientAuthenticationCredentials; set the same credentials on all nodes"
        )))
    }
}

/// The accepting side of the handshake.
#[derive(Debug)]
pub(crate) struct PeerAcceptor(Acceptor);

impl PeerAcceptor {
    pub(crate) fn new() -> Result<Self, TlsError> {
        Acceptor::self_signed().map(Self)
    }

    /// Performs the accepting node's side of the handshake. Answers a member query with `view`, and then returns `None`.
    pub(crate) async fn accept(
        &self,
        security: &PeerSecurity,
        stream: TcpStream,
        view: impl FnOnce() -> GroupView,
    ) -> io::Result<Option<Socket>> {
        let mut socket = Socket::Plain(stream);
        let peer = read_frame(&mut socket).await?;
        let is_query = peer.first().is_some_and(|flags| flags & IS_QUERY != 0);
        let mut socket = self.authenticate(security, socket, peer).await?;
        if is_query {
            write_frame(&mut socket, &view().encode()).await?;
        }
        Ok((!is_query).then_some(socket))
    }

    /// Continues the handshake after the hello of the `peer`.
    async fn authenticate(&self, security: &PeerSecurity, mut socket: Socket, peer: Vec<u8>) -> io::Result<Socket> {
        let own = security.hello()?;
        write_frame(&mut socket, &own).await?;
        let mut socket = match (security.negotiate(&peer)?, socket) {
            (true, Socket::Plain(stream)) => self.0.accept(stream).await?,
            (_, socket) => socket,
        };
        if !security.authenticates {
            return Ok(socket);
        }
        let transcript = Transcript([peer, own, socket.channel_binding()?.into()]);
        let frame = read_frame(&mut socket).await?;
        let secret = frame.split_at_checked(PROOF_BYTES).and_then(|(proof, access_key)| {
            let mut secrets =
                security.access.peer_secrets(str::from_utf8(access_key).ok()?, Clock::default().now().wall);
            secrets.find(|secret| transcript.is_valid(Role::Dialer, secret, proof))
        });
        let Some(secret) = secret else {
            sign_ins::count(Protocol::Raft, Failure::BadSignature);
            // The empty proof lets the peer log the cause too.
            let _ = write_frame(&mut socket, &[]).await;
            return Err(io::Error::other(WRONG_CREDENTIALS));
        };
        write_frame(&mut socket, transcript.proof(Role::Acceptor, secret).as_ref()).await?;
        Ok(socket)
    }
}

async fn write_frame(socket: &mut Socket, content: &[u8]) -> io::Result<()> {
    let frame = encode_raft(|out| {
        out.push(HANDSHAKE_TAG);
        out.extend_from_slice(content);
    });
    socket.write_all(&frame).await?;
    socket.flush().await
}

async fn read_frame(socket: &mut Socket) -> io::Result<Vec<u8>> {
    read_frame_within(socket, MAX_FRAME_BYTES).await
}

/// Reads one handshake frame of at most `max_len` bytes, and no bytes beyond it.
async fn read_frame_within(socket: &mut Socket, max_len: usize) -> io::Result<Vec<u8>> {
    let mut header = [0; RAFT_HEADER_BYTES + 1];
    socket.read_exact(&mut header).await?;
    let [magic @ .., a, b, c, d, tag] = header;
    if magic == *RAFT_MAGIC && tag != HANDSHAKE_TAG {
        return Err(io::Error::other(OLD_RELEASE));
    }
    let len = (u32::from_be_bytes([a, b, c, d]) as usize).checked_sub(1);
    let Some(len) = len.filter(|len| magic == *RAFT_MAGIC && *len <= max_len) else {
        return Err(io::Error::other("the peer is not a Skylark Raft node; check the ports in dLegerPeers"));
    };
    let mut content = vec![0; len];
    socket.read_exact(&mut content).await?;
    Ok(content)
}

#[cfg(test)]
mod tests {
    use skylark_core::auth::Users;
    use tokio::net::TcpListener;

    use super::*;

    /// Returns the settings of a node that has the inner credentials `inner` and the super user `admin`.
    fn node(inner: Option<(&str, &str)>, tls: bool) -> PeerSecurity {
        let mut config = BrokerConfig::default();
        config.tls_client.enable = tls;
        config.auth.inner = inner.map(|(key, secret)| Credentials::new(key, secret));
        config.auth.initial_user = Some(Credentials::new("admin", "admin secret"));
        PeerSecurity::new(&config, Arc::new(AccessControl::new(config.auth.clone(), "", Users::default())))
    }

    const INNER: Option<(&str, &str)> = Some(("inner", "secret"));

    async fn pair() -> (Socket, TcpStream) {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let dialed = TcpStream::connect(listener.local_addr().expect("local address")).await.expect("connect");
        (Socket::Plain(dialed), listener.accept().await.expect("accept").0)
    }

    async fn accept(security: &PeerSecurity, stream: TcpStream) -> io::Result<Socket> {
        let accepted = PeerAcceptor::new().expect("a certificate").accept(security, stream, GroupView::default).await;
        accepted?.ok_or_else(|| io::Error::other("a query"))
    }

    /// Returns, for each side, whether its connection is encrypted or why it failed.
    async fn handshake(dialer: &PeerSecurity, acceptor: &PeerSecurity) -> [Result<bool, String>; 2] {
        let (dialed, accepted) = pair().await;
        let results = tokio::join!(dialer.connect("127.0.0.1:1", dialed), accept(acceptor, accepted));
        <[_; 2]>::from(results)
            .map(|result| result.map(|socket| matches!(socket, Socket::Tls(_))).map_err(|error| error.to_string()))
    }

    #[tokio::test]
    async fn either_node_can_require_tls() {
        for inner in [None, INNER] {
            for (dialer, acceptor) in [(false, false), (true, false), (false, true)] {
                let expected = [Ok(dialer || acceptor), Ok(dialer || acceptor)];
                assert_eq!(handshake(&node(inner, dialer), &node(inner, acceptor)).await, expected);
            }
        }
    }

    #[tokio::test]
    async fn only_the_inner_credentials_and_super_users_are_accepted() {
        let acceptor = node(INNER, true);
        assert_eq!(handshake(&node(Some(("admin", "admin secret")), true), &acceptor).await, [Ok(true), Ok(true)]);
        for wrong in [Some(("inner", "wrong")), Some(("other", "secret")), Some(("admin", "secret")), None] {
            for result in handshake(&node(wrong, true), &acceptor).await {
                assert!(result.is_err_and(|error| error.contains("innerClientAuthenticationCredentials")), "{wrong:?}");
            }
        }
    }

    #[tokio::test]
    async fn only_an_authenticated_peer_learns_the_members() {
        let acceptor = node(INNER, true);
        for (inner, expected) in [(INNER, Some(GroupView::default())), (Some(("inner", "wrong")), None), (None, None)] {
            let dialer = node(inner, true);
            let (dialed, accepted) = pair().await;
            let (view, accepted) = tokio::join!(dialer.query("127.0.0.1:1", dialed), accept(&acceptor, accepted));
            assert_eq!((view.ok(), accepted.is_ok()), (expected, false));
        }
    }

    #[tokio::test]
    async fn proof_of_an_earlier_connection_is_rejected() {
        let security = node(INNER, false);
        let secret = Secret::new("secret");
        let hello = security.hello().expect("a hello");
        let mut first_proof = None;
        for is_first in [true, false] {
            let (mut dialed, accepted) = pair().await;
            let dial = async {
                write_frame(&mut dialed, &hello).await.expect("send the hello");
                let peer = read_frame(&mut dialed).await.expect("a hello");
                let transcript = Transcript([hello.clone(), peer, vec![0; 32]]);
                let proof = first_proof.get_or_insert(transcript.proof(Role::Dialer, &secret));
                write_frame(&mut dialed, &[proof.as_ref(), b"inner"].concat()).await.expect("send the proof");
            };
            assert_eq!(tokio::join!(dial, accept(&security, accepted)).1.is_ok(), is_first);
        }
    }

    #[tokio::test]
    async fn proxy_that_terminates_tls_fails_authentication() {
        let security = node(INNER, true);
        let (dialed, inbound) = pair().await;
        let (mut outbound, accepted) = pair().await;
        let proxy = async {
            let mut inbound = Socket::Plain(inbound);
            write_frame(&mut outbound, &read_frame(&mut inbound).await?).await?;
            write_frame(&mut inbound, &read_frame(&mut outbound).await?).await?;
            let (Socket::Plain(inbound), Socket::Plain(outbound)) = (inbound, outbound) else { panic!("plaintext") };
            let mut inbound = Acceptor::self_signed().expect("a certificate").accept(inbound).await?;
            let mut outbound = Connector::unverified().expect("a connector").connect("127.0.0.1:1", outbound).await?;
            write_frame(&mut outbound, &read_frame(&mut inbound).await?).await?;
            write_frame(&mut inbound, &read_frame(&mut outbound).await?).await
        };
        let (dialed, _, accepted) =
            tokio::join!(security.connect("127.0.0.1:1", dialed), proxy, accept(&security, accepted));
        for result in [dialed, accepted] {
            assert_eq!(result.expect_err("the handshake fails").to_string(), WRONG_CREDENTIALS);
        }
    }

    #[tokio::test]
    async fn release_without_a_handshake_is_named() {
        let (mut dialed, accepted) = pair().await;
        dialed.write_all(b"RAFT\0\x10\0\0\x01").await.expect("send the start of a version 1 envelope");
        let error = accept(&node(None, false), accepted).await.expect_err("the handshake fails");
        assert_eq!(error.to_string(), OLD_RELEASE);
    }
}
