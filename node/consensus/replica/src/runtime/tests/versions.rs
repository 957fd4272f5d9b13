//! Members of other versions.

use bytes::BytesMut;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::*;
use crate::wire::{Frame, Hello, OLDEST, VERSION};

/// Whether the member answers the greeting of another member with this version.
async fn answers(member: &Member, version: u16) -> bool {
    let from = MemberId { ordinal: 1, incarnation: 1 };
    let cluster = member.handle.identity().cluster;
    let hello = Hello { version, from, cluster, groups: GROUPS, to: Some(member.id()), bulk: false };
    let mut frame = BytesMut::new();
    Frame::Hello(hello).encode(&mut frame).unwrap();

    let mut stream = TcpStream::connect(member.settings.listen).await.unwrap();
    stream.write_all(&frame).await.unwrap();
    timeout(LONG, stream.read(&mut [0])).await.unwrap().unwrap() > 0
}

#[tokio::test]
async fn only_members_older_than_the_last_release_are_refused() {
    let data = TempDir::new().unwrap();
    let members = start_all(cluster_settings(1, data.path())).await;
    serves(&members[0]).await;

    assert!(!answers(&members[0], OLDEST - 1).await);
    for version in [OLDEST, VERSION, VERSION + 1] {
        assert!(answers(&members[0], version).await, "{version}");
    }
}
