//! The protocol's FunctionCall, with which drivers read and write large objects. They are on the home.

use bytes::BytesMut;
use quartet_pgwire::{Backend, Frame, Frontend, Reader, SqlError};

use crate::session::connections::RunOn;
use crate::session::execute::request::Requester;
use crate::session::transaction::Kind;
use crate::session::transaction::participants::Needs;
use crate::shards::connection::Result;

/// The OIDs of `lo_create`, `lowrite` and `lo_creat`.
const ADDING: [u32; 3] = [715, 955, 957];
/// Those of the functions that open, close, read, seek, tell, unlink and truncate.
const OTHERS: [u32; 10] = [952, 953, 954, 956, 958, 964, 1004, 3170, 3171, 3172];

pub(crate) async fn call_function(requester: &mut Requester<'_>, call: Frame<Frontend>) -> Result<()> {
    requester.transaction.check_usable()?;
    let (function, home) = (Reader::new(call.body.clone()).u32()?, [requester.context.home()]);
    if ADDING.contains(&function) {
        requester.context.check_space(&home)?;
    } else if !OTHERS.contains(&function) {
        let why = "the fast-path interface can call only the functions for large objects";
        return Err(SqlError::unsupported(why, "Call the function with SELECT.").into());
    }
    requester.transaction.begin(Kind::Statement);
    let home = requester.transaction.enter(&home, RunOn::Primary, Needs::SNAPSHOT).await?[0];
    let (instance, mut request, mut response) =
        (requester.transaction.connections.get(home)?, BytesMut::new(), Vec::new());
    call.write(&mut request);
    instance.send(&request).await?;
    while let Some(frame) = instance.next_message().await? {
        response.extend(
            matches!(frame.tag, Backend::FunctionCallResponse | Backend::NoticeResponse).then_some(frame),
        );
    }
    requester.transaction.end_implicit(requester.client).await?;
    requester.client.forward(&response);
    Ok(())
}
