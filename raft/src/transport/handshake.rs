//! The connection handshake. It identifies the dialler, the target node and the connection class,
//! and both sides prove that they know the cluster secret.
//!
//! ```text
//! dialler   "OTTL" │ version u16
//! acceptor  2 u8 │ version u16 │ random 32
//! dialler   class u8 │ len u16 │ Hello (storage::codec) │ random 32 │ proof 32
//! acceptor  verdict u8 │ proof 32                       not sent if the dialler's proof is invalid
//! ```
//!
//! The dialler sends the newest version that it supports, and the acceptor replies with the version
//! that both support. Integers are little endian. Each proof covers both nonces, the class and the
//! `Hello`, and the acceptor's proof also covers the verdict. A proof therefore cannot be replayed
//! on another connection, and an unauthenticated party cannot forge a rejection. A rejected dialler
//! receives only a coarse reason; the acceptor logs the details.
//!
//! Version 1, which has no proofs, is not supported. An acceptor closes the connection of such a
//! dialler, and a dialler reports that the peer runs an older version.

use super::lane::{ConnectionClass, ConnectionCode};
use super::node_id::NodeId;
use super::secret::{ClusterSecret, PROOF_BYTES, Proof};
use serde::{Deserialize, Serialize};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use uuid::Uuid;

const MAGIC: [u8; 4] = *b"OTTL";
/// The protocol version of the handshake and the frames.
const VERSION: u16 = 2;
/// The tag that precedes the acceptor's nonce. A version 1 acceptor sends 0 or 1 here.
const CHALLENGE: u8 = 2;
/// The largest encoded [`Hello`].
const HELLO_BYTES_MAX: usize = 1024;
/// The longest address in a [`Hello`]: a host name has at most 253 bytes.
pub(super) const ADDRESS_BYTES_MAX: usize = 300;
/// The labels that distinguish a dialler's proof from an acceptor's.
const DIALLER: &[u8] = b"ottla dialler";
const ACCEPTOR: &[u8] = b"ottla acceptor";

/// The steps with which a node that has lost its disk returns.
pub const NEW_DISK_STEPS: &str = "A wiped or new disk needs a node id that was never used: with TLS, issue a certificate for that \
    id with `ottla security issue --node ID=HOST`; start the node with the id and --join; and run \
    `ottla broker replace OLD --with ID`";

/// The identity that a peer presents when it connects.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// The node that opens the connection.
    pub from: NodeId,
    /// The node that the dialler wants to reach.
    pub to: NodeId,
    /// The disk id that the dialler expects the target to have, or nil if unknown. A node that lost
    /// its disk has lost its votes and its log, so it must not be mistaken for its former self.
    pub to_disk: Uuid,
    /// The dialler's cluster id, or nil if it has not joined a cluster yet.
    pub cluster: Uuid,
    /// The dialler's disk id, generated once per data directory.
    pub disk: Uuid,
    /// The address at which the dialler accepts connections.
    pub address: String,
    /// The dialler's process id, generated at each start.
    pub run: Uuid,
    /// Whether the dialler proved that it knows the cluster secret. This is always true for a
    /// received handshake, and is ignored when one is sent.
    #[serde(skip)]
    pub proved: bool,
}

/// The coarse rejection reason that is sent to a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RejectionCode {
    /// The reason is recorded only in the acceptor's log.
    NotAdmitted,
    /// The acceptor is not the node that the dialler wants to reach.
    WrongNode,
    /// The acceptor belongs to a different cluster.
    WrongCluster,
    /// The dialler connected to itself.
    SelfConnection,
    /// Another process is running with the dialler's node id.
    DuplicateNode,
    /// The acceptor has another disk than the dialler knows it with.
    WrongDisk,
}

impl RejectionCode {
    const ALL: [Self; 6] = [
        Self::NotAdmitted,
        Self::WrongNode,
        Self::WrongCluster,
        Self::SelfConnection,
        Self::DuplicateNode,
        Self::WrongDisk,
    ];

    fn code(self) -> u8 {
        match self {
            Self::NotAdmitted => 0,
            Self::WrongNode => 2,
            Self::WrongCluster => 3,
            Self::SelfConnection => 4,
            Self::DuplicateNode => 5,
            Self::WrongDisk => 6,
        }
    }

    /// Returns the error message for the rejected dialler.
    fn message(self, hello: &Hello) -> String {
        let Hello { from, to, .. } = hello;
        match self {
            // An earlier release also sends this code when its own disk was wiped.
            Self::NotAdmitted if !hello.cluster.is_nil() => format!(
                "the peer does not accept node {from}; see its log for the reason, and keep the disk \
                 of node {from}"
            ),
            Self::WrongDisk => format!(
                "node {to} has lost the disk that it registered; keep the disk of node {from}, which \
                 may be the last copy"
            ),
            Self::NotAdmitted => format!(
                "the peer does not accept node {from} with this disk; see its log for the reason. \
                 {NEW_DISK_STEPS}"
            ),
            Self::WrongNode => format!("the node at this address is not node {to}"),
            Self::WrongCluster => {
                format!("the peer belongs to another cluster; keep the disk of node {from}")
            }
            Self::SelfConnection => "the address belongs to this node".to_owned(),
            Self::DuplicateNode => format!(
                "another process runs as node {from} with a copy of this data directory; only one of them may run"
            ),
        }
    }
}

/// A rejected handshake.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct HandshakeRejection {
    /// The coarse reason, which is all that the acceptor sends.
    pub code: RejectionCode,
    /// The description for the local log.
    pub reason: String,
}

impl HandshakeRejection {
    /// Rejects a peer that has reached the right node, but may not connect to it.
    pub fn not_admitted(reason: String) -> Self {
        Self { code: RejectionCode::NotAdmitted, reason }
    }
}

impl Hello {
    /// Checks that the handshake is addressed to this node, disk and cluster, before the upper
    /// layer is consulted.
    ///
    /// | dialler              | acceptor  | result                                               |
    /// |----------------------|-----------|------------------------------------------------------|
    /// | expects another node |           | rejected, unless it accepts any node at this address |
    /// | cluster A            | cluster B | rejected                                             |
    /// | expects another disk |           | rejected: the acceptor's disk was wiped              |
    /// | has the same node id |           | rejected: a duplicate id, or a connection to itself  |
    /// | cluster A or nil     | A or nil  | the upper layer decides                              |
    pub(super) fn check_target(
        &self,
        node: NodeId,
        disk: Uuid,
        cluster: Uuid,
    ) -> Result<(), HandshakeRejection> {
        let Self { from, to, to_disk, .. } = self;
        let reject = |code, reason| Err(HandshakeRejection { code, reason });
        if *to != node && *to != NodeId::WHOEVER {
            let reason = format!("node {from} expected node {to}, but this is node {node}");
            return reject(RejectionCode::WrongNode, reason);
        }
        if !self.cluster.is_nil() && !cluster.is_nil() && self.cluster != cluster {
            let other = self.cluster;
            let reason =
                format!("node {from} belongs to cluster {other}, node {node} to cluster {cluster}");
            return reject(RejectionCode::WrongCluster, reason);
        }
        if self.expects_other_disk(disk) {
            let reason = format!(
                "node {from} knows node {node} with disk {to_disk}, but its disk is now {disk}"
            );
            return reject(RejectionCode::WrongDisk, reason);
        }
        if *from == node && self.disk == disk {
            return reject(
                RejectionCode::SelfConnection,
                "this node connected to itself".to_owned(),
            );
        }
        if *from == node {
            let reason = format!("the peer claims to be node {from}, which is this node's id");
            return reject(RejectionCode::NotAdmitted, reason);
        }
        Ok(())
    }

    /// Returns whether the dialler expects a disk id other than `disk`.
    fn expects_other_disk(&self, disk: Uuid) -> bool {
        !self.to_disk.is_nil() && self.to_disk != disk
    }
}

/// The handshake transcript that both proofs cover.
#[derive(Debug)]
struct HandshakeTranscript {
    acceptor_nonce: Proof,
    dialler_nonce: Proof,
    class: u8,
    hello: Vec<u8>,
}

impl HandshakeTranscript {
    fn parts<'a>(&'a self, side: &'a [u8], verdict: &'a [u8]) -> [&'a [u8]; 6] {
        [
            side,
            verdict,
            &self.acceptor_nonce,
            &self.dialler_nonce,
            std::slice::from_ref(&self.class),
            &self.hello,
        ]
    }
}

/// A completely received handshake of an authenticated peer.
#[derive(Debug)]
pub(super) struct ReceivedHandshake {
    pub(super) class: ConnectionClass,
    pub(super) code: ConnectionCode,
    pub(super) hello: Hello,
    transcript: HandshakeTranscript,
}

/// The acceptor's response to a handshake.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum HandshakeResponse {
    /// The connection is established.
    Accepted,
    /// The peer rejected the connection for the given coarse reason.
    Rejected(HandshakeRejection),
    /// The peer supports only the version without proofs.
    OlderVersion,
}

/// Performs the dialler's side of the handshake.
pub(super) async fn initiate(
    socket: &mut (impl AsyncRead + AsyncWrite + Unpin),
    code: impl Into<ConnectionCode>,
    hello: &Hello,
    secret: &ClusterSecret,
) -> io::Result<HandshakeResponse> {
    write_and_flush(socket, &[MAGIC.as_slice(), &VERSION.to_le_bytes()].concat()).await?;
    match socket.read_u8().await? {
        CHALLENGE => {}
        0 | 1 => return Ok(HandshakeResponse::OlderVersion),
        _ => {
            let reason = "the address is not a peer port: unexpected handshake response";
            return Err(invalid(reason.to_owned()));
        }
    }
    let version = socket.read_u16_le().await?;
    if version != VERSION {
        return Err(invalid(format!(
            "the peer chose protocol version {version}, expected {VERSION}"
        )));
    }
    let mut acceptor_nonce = [0; PROOF_BYTES];
    socket.read_exact(&mut acceptor_nonce).await?;

    let encoded = storage::codec::encode(hello);
    let transcript = HandshakeTranscript {
        acceptor_nonce,
        dialler_nonce: rand::random(),
        class: code.into().0,
        hello: encoded,
    };
    let mut bytes = vec![transcript.class];
    bytes.extend(len_u16(&transcript.hello));
    bytes.extend(&transcript.hello);
    bytes.extend(transcript.dialler_nonce);
    bytes.extend(secret.prove(&transcript.parts(DIALLER, &[])));
    write_and_flush(socket, &bytes).await?;

    let verdict = socket.read_u8().await.map_err(|error| proof_rejected(&error))?;
    let mut proof = [0; PROOF_BYTES];
    socket.read_exact(&mut proof).await?;
    if !secret.verify(&transcript.parts(ACCEPTOR, &[verdict]), &proof) {
        return Err(invalid("the peer does not have this cluster's secret".to_owned()));
    }
    if verdict == 1 {
        return Ok(HandshakeResponse::Accepted);
    }
    let rejection = RejectionCode::ALL.into_iter().find(|rejection| rejection.code() == verdict);
    let rejection = rejection.unwrap_or(RejectionCode::NotAdmitted);
    let message = rejection.message(hello);
    // A list of nodes may include this node itself, so this is not treated as a rejection.
    if rejection == RejectionCode::SelfConnection {
        Err(io::Error::other(message))
    } else {
        Ok(HandshakeResponse::Rejected(HandshakeRejection { code: rejection, reason: message }))
    }
}

/// Returns the error for a peer that closed the connection instead of responding, which means that
/// it rejected the proof.
fn proof_rejected(error: &io::Error) -> io::Error {
    let reason = format!(
        "the peer aborted the handshake ({error}), most likely because it has a different cluster \
         secret; give all nodes the same --cluster-secret-file"
    );
    io::Error::new(io::ErrorKind::PermissionDenied, reason)
}

/// Performs the acceptor's side of the handshake, up to the verdict. The dialler's data is not
/// parsed until its proof has been verified. On error, the connection is closed without a response.
pub(super) async fn receive(
    socket: &mut (impl AsyncRead + AsyncWrite + Unpin),
    secret: &ClusterSecret,
) -> io::Result<ReceivedHandshake> {
    let mut magic = [0; MAGIC.len()];
    socket.read_exact(&mut magic).await?;
    if magic != MAGIC {
        return Err(invalid(format!("handshake begins with {magic:02x?}, expected {MAGIC:02x?}")));
    }
    let version = socket.read_u16_le().await?;
    if version < VERSION {
        let reason =
            "the peer runs an older version that cannot authenticate with the cluster secret";
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, reason));
    }

    let acceptor_nonce: Proof = rand::random();
    let mut challenge = vec![CHALLENGE];
    challenge.extend(VERSION.to_le_bytes());
    challenge.extend(acceptor_nonce);
    write_and_flush(socket, &challenge).await?;
    let class = socket.read_u8().await?;
    let hello = read_sized(socket, HELLO_BYTES_MAX).await?;
    let mut dialler_nonce = [0; PROOF_BYTES];
    let mut proof = [0; PROOF_BYTES];
    socket.read_exact(&mut dialler_nonce).await?;
    socket.read_exact(&mut proof).await?;
    let transcript = HandshakeTranscript { acceptor_nonce, dialler_nonce, class, hello };
    if !secret.verify(&transcript.parts(DIALLER, &[]), &proof) {
        let reason = "the peer does not have the cluster's secret";
        return Err(io::Error::new(io::ErrorKind::PermissionDenied, reason));
    }
    let hello: Hello = storage::codec::decode(&transcript.hello)?;
    if hello.address.len() > ADDRESS_BYTES_MAX {
        return Err(invalid(format!("peer address is too long: {} bytes", hello.address.len())));
    }
    let hello = Hello { proved: true, ..hello };
    Ok(ReceivedHandshake {
        class: parse_class(class)?,
        code: ConnectionCode(class),
        hello,
        transcript,
    })
}

/// Sends the acceptor's verdict.
pub(super) async fn respond(
    socket: &mut (impl AsyncWrite + Unpin),
    handshake: &ReceivedHandshake,
    secret: &ClusterSecret,
    rejection: Option<RejectionCode>,
) -> io::Result<()> {
    let verdict = rejection.map_or(1, RejectionCode::code);
    let proof = secret.prove(&handshake.transcript.parts(ACCEPTOR, &[verdict]));
    write_and_flush(socket, &[&[verdict][..], &proof].concat()).await
}

/// Writes and flushes `bytes`. Without the flush, TLS may leave some of them buffered.
async fn write_and_flush(socket: &mut (impl AsyncWrite + Unpin), bytes: &[u8]) -> io::Result<()> {
    socket.write_all(bytes).await?;
    socket.flush().await
}

fn parse_class(code: u8) -> io::Result<ConnectionClass> {
    ConnectionCode(code).class().ok_or_else(|| invalid(format!("unknown connection class {code}")))
}

fn len_u16(bytes: &[u8]) -> [u8; 2] {
    u16::try_from(bytes.len()).expect("handshake messages are small").to_le_bytes()
}

async fn read_sized(socket: &mut (impl AsyncRead + Unpin), max: usize) -> io::Result<Vec<u8>> {
    let len = usize::from(socket.read_u16_le().await?);
    if len > max {
        return Err(invalid(format!("handshake message is {len} bytes, the limit is {max}")));
    }
    let mut bytes = vec![0; len];
    socket.read_exact(&mut bytes).await?;
    Ok(bytes)
}

fn invalid(reason: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, reason)
}

#[cfg(test)]
#[path = "handshake_tests.rs"]
mod tests;
