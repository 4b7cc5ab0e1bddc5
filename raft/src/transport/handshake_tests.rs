//! Tests of the handshake: which diallers are admitted, and what is disclosed to each side and to unauthenticated
//! peers.

use super::*;
use proptest::prelude::*;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::io::ReadBuf;

const A: Uuid = Uuid::from_u128(0xa);
const B: Uuid = Uuid::from_u128(0xb);
const NIL: Uuid = Uuid::nil();

/// The disk id of the acceptor.
const OURS: Uuid = Uuid::from_u128(2);

fn hello(from: u64, to: u64, cluster: Uuid) -> Hello {
    let (to_disk, disk) = (NIL, Uuid::from_u128(1));
    let (from, to, address) = (NodeId(from), NodeId(to), "h:1".to_owned());
    Hello { from, to, to_disk, cluster, disk, address, run: Uuid::nil(), proved: false }
}

fn secret() -> ClusterSecret {
    ClusterSecret::new(b"the secret of the tests")
}

#[test]
fn handshake_validates_cluster_node_and_disk_ids() {
    use RejectionCode::{Itself, OtherCluster, OtherNode, Unwanted};
    // Columns: the dialler's `Hello`, the cluster of the acceptor (node 2), and the expected rejection with its logged
    // reason.
    let rows = [
        (hello(1, 2, A), A, None),
        (hello(1, 2, NIL), A, None),
        (hello(1, 2, A), NIL, None),
        (hello(1, 2, NIL), NIL, None),
        (hello(1, 0, A), A, None),
        (Hello { to_disk: OURS, ..hello(1, 2, A) }, A, None),
        (Hello { to_disk: A, ..hello(1, 2, A) }, A, Some((Unwanted, "knows node 2 with disk"))),
        (hello(1, 3, A), A, Some((OtherNode, "expected node 3, but this is node 2"))),
        (hello(2, 2, A), A, Some((Unwanted, "claims to be node 2, which is this node's id"))),
        (Hello { disk: OURS, ..hello(2, 0, A) }, A, Some((Itself, "connected to itself"))),
        (hello(1, 2, A), B, Some((OtherCluster, "node 1 belongs to cluster 00000000-0000"))),
    ];
    for (hello, ours, refusal) in rows {
        match (hello.fits(NodeId(2), OURS, ours), refusal) {
            (Ok(()), None) => {}
            (Err(refused), Some((told, part))) => {
                assert!(refused.told == told && refused.why.contains(part), "{refused:?}");
            }
            (judged, expected) => panic!("{hello:?}: {judged:?}, expected {expected:?}"),
        }
    }
}

/// Runs both sides of one handshake.
async fn exchanged(
    dialler: &ClusterSecret,
    refusal: Option<RejectionCode>,
) -> (io::Result<HandshakeResponse>, io::Result<ReceivedHandshake>) {
    let (mut near, mut far) = tokio::io::duplex(64);
    let said = hello(1, 2, A);
    tokio::join!(greet(&mut near, Lane::Data, &said, dialler), async move {
        let greeting = receive(&mut far, &secret()).await?;
        answer(&mut far, &greeting, &secret(), refusal).await?;
        Ok(greeting)
    })
}

#[tokio::test]
async fn handshake_distinguishes_a_non_peer_port_from_an_older_peer() {
    for (answer, expected) in [
        (&b"HTTP/1.1 400 Bad Request\r\n\r\n"[..], Err("the address is not a peer port")),
        (b"\x00\x02\x00no", Ok(HandshakeResponse::Older)),
    ] {
        let (mut near, mut far) = tokio::io::duplex(64);
        far.write_all(answer).await.unwrap();
        let verdict = greet(&mut near, Lane::Data, &hello(1, 2, A), &secret()).await;
        match (verdict, expected) {
            (Ok(verdict), Ok(expected)) => assert_eq!(verdict, expected),
            (Err(error), Err(part)) => assert!(error.to_string().contains(part), "{error}"),
            (verdict, expected) => panic!("{verdict:?}, expected {expected:?}"),
        }
    }
}

#[tokio::test]
async fn handshake_and_its_result_round_trip() {
    let (verdict, greeting) = exchanged(&secret(), None).await;
    assert_eq!(verdict.unwrap(), HandshakeResponse::Accepted);
    let greeting = greeting.unwrap();
    assert_eq!(greeting.lane, Lane::Data);
    assert_eq!(greeting.hello, Hello { proved: true, ..hello(1, 2, A) });
    for (refusal, part) in [
        (RejectionCode::Unwanted, "see its log for the reason"),
        (RejectionCode::OtherNode, "is not node 2"),
        (RejectionCode::OtherCluster, "another cluster"),
    ] {
        let (verdict, _) = exchanged(&secret(), Some(refusal)).await;
        let HandshakeResponse::Refused(why) = verdict.unwrap() else { panic!("{refusal:?}") };
        assert!(why.contains(part), "{why}");
    }
}

#[tokio::test]
async fn handshake_with_the_wrong_secret_is_denied() {
    let (verdict, greeting) = exchanged(&ClusterSecret::new(b"a guess"), None).await;
    assert_eq!(greeting.unwrap_err().kind(), io::ErrorKind::PermissionDenied);
    let error = verdict.unwrap_err();
    assert!(error.to_string().contains("--cluster-secret-file"), "{error}");
}

#[tokio::test]
async fn dialer_rejects_an_acceptor_without_the_secret() {
    let (mut near, mut far) = tokio::io::duplex(4096);
    let said = hello(1, 2, A);
    let secret = secret();
    let (verdict, ()) = tokio::join!(greet(&mut near, Lane::Call, &said, &secret), async move {
        let other = ClusterSecret::new(b"a guess");
        let mut opening = [0; 6];
        far.read_exact(&mut opening).await.unwrap();
        far.write_all(&[&[CHALLENGE, 2, 0][..], &[7; PROOF_BYTES]].concat()).await.unwrap();
        assert!(far.read(&mut [0; 512]).await.unwrap() > PROOF_BYTES);
        far.write_all(&[&[1][..], &other.prove(&[b"anything"])].concat()).await.unwrap();
    });
    assert_eq!(verdict.unwrap_err().kind(), io::ErrorKind::InvalidData);
}

#[tokio::test]
async fn peer_without_handshake_authentication_is_detected_as_older() {
    let (mut near, mut far) = tokio::io::duplex(4096);
    let why = b"it speaks protocol version 2, this node 1";
    far.write_all(&[&[0, 41, 0][..], why].concat()).await.unwrap();
    let verdict = greet(&mut near, Lane::Call, &hello(1, 2, A), &secret()).await;
    assert_eq!(verdict.unwrap(), HandshakeResponse::Older);
}

/// A dialler that sends these bytes and then closes the connection.
struct ScriptedDialler<'a>(&'a [u8]);

impl AsyncRead for ScriptedDialler<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, into)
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
    let (mut dialler, secret) = (ScriptedDialler(bytes), secret());
    let received = receive(&mut dialler, &secret);
    futures::FutureExt::now_or_never(received).expect("the mock never blocks")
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
        sized in any::<bool>(),
    ) {
        // Use a valid length so that the proof check is reached.
        if sized && bytes.len() > 70 {
            let hello = u16::try_from(bytes.len() - 67).unwrap();
            bytes[1..3].copy_from_slice(&hello.to_le_bytes());
        }
        let said = [MAGIC.as_slice(), &version.to_le_bytes(), &bytes].concat();
        prop_assert!(received(&said).is_err());
    }

    #[test]
    fn version_1_handshake_is_denied(
        bytes in proptest::collection::vec(any::<u8>(), 0..100),
    ) {
        let error = received(&[MAGIC.as_slice(), &[1, 0], &bytes].concat()).unwrap_err();
        prop_assert_eq!(error.kind(), io::ErrorKind::PermissionDenied);
    }
}
