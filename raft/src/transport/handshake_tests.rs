//! Tests of the handshake: which diallers are admitted, and what is disclosed to each side and to
//! unauthenticated peers.

use super::*;
use proptest::prelude::*;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::ReadBuf;

const A: Uuid = Uuid::from_u128(0xa);
const B: Uuid = Uuid::from_u128(0xb);
const NIL: Uuid = Uuid::nil();

/// The disk id of the acceptor.
const ACCEPTOR_DISK: Uuid = Uuid::from_u128(2);

fn hello(from: u64, to: u64, cluster: Uuid) -> Hello {
    let to_disk = NIL;
    let disk = Uuid::from_u128(1);
    let from = NodeId(from);
    let to = NodeId(to);
    let address = "h:1".to_owned();
    Hello { from, to, to_disk, cluster, disk, address, run: Uuid::nil(), proved: false }
}

fn secret() -> ClusterSecret {
    ClusterSecret::new(b"the secret of the tests")
}

#[test]
fn handshake_validates_cluster_node_and_disk_ids() {
    use RejectionCode::{NotAdmitted, SelfConnection, WrongCluster, WrongDisk, WrongNode};
    // Columns: the dialler's `Hello`, the cluster of the acceptor (node 2), and the expected
    // rejection with its logged reason.
    let rows = [
        (hello(1, 2, A), A, None),
        (hello(1, 2, NIL), A, None),
        (hello(1, 2, A), NIL, None),
        (hello(1, 2, NIL), NIL, None),
        (hello(1, 0, A), A, None),
        (Hello { to_disk: ACCEPTOR_DISK, ..hello(1, 2, A) }, A, None),
        (Hello { to_disk: A, ..hello(1, 2, A) }, A, Some((WrongDisk, "knows node 2 with disk"))),
        (hello(1, 3, A), A, Some((WrongNode, "expected node 3, but this is node 2"))),
        (hello(2, 2, A), A, Some((NotAdmitted, "claims to be node 2, which is this node's id"))),
        (
            Hello { disk: ACCEPTOR_DISK, ..hello(2, 0, A) },
            A,
            Some((SelfConnection, "connected to itself")),
        ),
        (hello(1, 2, A), B, Some((WrongCluster, "node 1 belongs to cluster 00000000-0000"))),
    ];
    for (hello, cluster, rejection) in rows {
        match (hello.check_target(NodeId(2), ACCEPTOR_DISK, cluster), rejection) {
            (Ok(()), None) => {}
            (Err(actual), Some((code, fragment))) => {
                assert!(actual.code == code && actual.reason.contains(fragment), "{actual:?}");
            }
            (result, expected) => panic!("{hello:?}: {result:?}, expected {expected:?}"),
        }
    }
}

/// Runs both sides of one handshake.
async fn run_handshake(
    dialler_secret: &ClusterSecret,
    rejection: Option<RejectionCode>,
) -> (io::Result<HandshakeResponse>, io::Result<ReceivedHandshake>) {
    let (mut client, mut server) = tokio::io::duplex(64);
    let sent = hello(1, 2, A);
    tokio::join!(initiate(&mut client, ConnectionClass::Data, &sent, dialler_secret), async move {
        let handshake = receive(&mut server, &secret()).await?;
        respond(&mut server, &handshake, &secret(), rejection).await?;
        Ok(handshake)
    })
}

#[tokio::test]
async fn handshake_distinguishes_a_non_peer_port_from_an_older_peer() {
    for (response, expected) in [
        (&b"HTTP/1.1 400 Bad Request\r\n\r\n"[..], Err("the address is not a peer port")),
        (b"\x00\x02\x00no", Ok(HandshakeResponse::OlderVersion)),
    ] {
        let (mut client, mut server) = tokio::io::duplex(64);
        server.write_all(response).await.unwrap();
        let verdict =
            initiate(&mut client, ConnectionClass::Data, &hello(1, 2, A), &secret()).await;
        match (verdict, expected) {
            (Ok(verdict), Ok(expected)) => assert_eq!(verdict, expected),
            (Err(error), Err(fragment)) => assert!(error.to_string().contains(fragment), "{error}"),
            (verdict, expected) => panic!("{verdict:?}, expected {expected:?}"),
        }
    }
}

#[tokio::test]
async fn handshake_and_its_result_round_trip() {
    let (verdict, handshake) = run_handshake(&secret(), None).await;
    assert_eq!(verdict.unwrap(), HandshakeResponse::Accepted);
    let handshake = handshake.unwrap();
    assert_eq!(handshake.class, ConnectionClass::Data);
    assert_eq!(handshake.hello, Hello { proved: true, ..hello(1, 2, A) });
    for (rejection, fragment) in [
        (RejectionCode::WrongDisk, "keep the disk"),
        (RejectionCode::NotAdmitted, "see its log for the reason"),
        (RejectionCode::WrongNode, "is not node 2"),
        (RejectionCode::WrongCluster, "another cluster"),
    ] {
        let (verdict, _) = run_handshake(&secret(), Some(rejection)).await;
        let HandshakeResponse::Rejected(HandshakeRejection { code, reason }) = verdict.unwrap()
        else {
            panic!("{rejection:?}")
        };
        assert_eq!(code, rejection);
        assert!(reason.contains(fragment), "{reason}");
    }
}

#[tokio::test]
async fn handshake_with_the_wrong_secret_is_denied() {
    let (verdict, handshake) = run_handshake(&ClusterSecret::new(b"a guess"), None).await;
    assert_eq!(handshake.unwrap_err().kind(), io::ErrorKind::PermissionDenied);
    let error = verdict.unwrap_err();
    assert!(error.to_string().contains("--cluster-secret-file"), "{error}");
}

#[tokio::test]
async fn dialer_rejects_an_acceptor_without_the_secret() {
    let (mut client, mut server) = tokio::io::duplex(4096);
    let sent = hello(1, 2, A);
    let secret = secret();
    let (verdict, ()) =
        tokio::join!(initiate(&mut client, ConnectionClass::Call, &sent, &secret), async move {
            let other = ClusterSecret::new(b"a guess");
            let mut preamble = [0; 6];
            server.read_exact(&mut preamble).await.unwrap();
            server.write_all(&[&[CHALLENGE, 2, 0][..], &[7; PROOF_BYTES]].concat()).await.unwrap();
            assert!(server.read(&mut [0; 512]).await.unwrap() > PROOF_BYTES);
            server.write_all(&[&[1][..], &other.prove(&[b"anything"])].concat()).await.unwrap();
        });
    assert_eq!(verdict.unwrap_err().kind(), io::ErrorKind::InvalidData);
}

#[tokio::test]
async fn peer_without_handshake_authentication_is_detected_as_older() {
    let (mut client, mut server) = tokio::io::duplex(4096);
    let reason = b"it speaks protocol version 2, this node 1";
    server.write_all(&[&[0, 41, 0][..], reason].concat()).await.unwrap();
    let verdict = initiate(&mut client, ConnectionClass::Call, &hello(1, 2, A), &secret()).await;
    assert_eq!(verdict.unwrap(), HandshakeResponse::OlderVersion);
}

/// A dialler that sends these bytes and then closes the connection.
struct ScriptedDialler<'a>(&'a [u8]);

impl AsyncRead for ScriptedDialler<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for ScriptedDialler<'_> {
    fn poll_write(self: Pin<&mut Self>, _: &mut Context<'_>, b: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(Ok(b.len()))
    }
    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

fn received(bytes: &[u8]) -> io::Result<ReceivedHandshake> {
    let mut dialler = ScriptedDialler(bytes);
    let secret = secret();
    let future = receive(&mut dialler, &secret);
    futures::FutureExt::now_or_never(future).expect("the mock never blocks")
}

#[test]
fn malformed_handshake_is_an_error() {
    let error = received(b"GET / HTTP/1.1\r\n").unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::InvalidData);
    let error = received(b"OTTL\x02\x00\x01\xff\xff").unwrap_err();
    assert_eq!(error.to_string(), "handshake message is 65535 bytes, the limit is 1024");
    let error = received(b"OTT").unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof);
}

proptest! {
    #[test]
    fn random_handshake_bytes_never_authenticate(
        version in 2_u16..9,
        mut bytes in proptest::collection::vec(any::<u8>(), 0..300),
        has_valid_len in any::<bool>(),
    ) {
        // Use a valid length so that the proof check is reached.
        if has_valid_len && bytes.len() > 70 {
            let hello_len = u16::try_from(bytes.len() - 67).unwrap();
            bytes[1..3].copy_from_slice(&hello_len.to_le_bytes());
        }
        let input = [MAGIC.as_slice(), &version.to_le_bytes(), &bytes].concat();
        prop_assert!(received(&input).is_err());
    }

    #[test]
    fn version_1_handshake_is_denied(
        bytes in proptest::collection::vec(any::<u8>(), 0..100),
    ) {
        let error = received(&[MAGIC.as_slice(), &[1, 0], &bytes].concat()).unwrap_err();
        prop_assert_eq!(error.kind(), io::ErrorKind::PermissionDenied);
    }
}
