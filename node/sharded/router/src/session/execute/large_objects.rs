//! The protocol's FunctionCall, with which drivers read and write large objects. They are on the home.

use bytes::BytesMut;
use quartet_pgwire::{Backend, Frame, Frontend, Reader, SqlError};

use super::Executor;
use crate::session::connections::RunOn;
use crate::session::transaction::Kind;
use crate::session::transaction::participants::Needs;
use crate::shards::connection::QueryError;

/// The OIDs of `lo_create`, `lowrite` and `lo_creat`.
const ADDING: [u32; 3] = [715, 955, 957];
/// Those of the functions that open, close, read, seek, tell, unlink and truncate.
const OTHERS: [u32; 10] = [952, 953, 954, 956, 958, 964, 1004, 3170, 3171, 3172];

impl Executor<'_> {
    pub(in crate::session) async fn call_function(
        &mut self,
        call: Frame<Frontend>,
    ) -> Result<(), QueryError> {
        self.transaction.check_usable()?;
        let (function, home) = (Reader::new(call.body.clone()).u32()?, [self.context.home()]);
        if ADDING.contains(&function) {
            self.context.check_space(&home)?;
        } else if !OTHERS.contains(&function) {
            let why = "the fast-path interface can call only the functions for large objects";
            return Err(SqlError::unsupported(why, "Call the function with SELECT.").into());
        }
        self.transaction.begin(Kind::Statement);
        let home =
            self.transaction.enter(&home, RunOn::Primary, Needs { snapshot: true, time: false }).await?[0];
        let (instance, mut request, mut response) =
            (self.transaction.connections.get(home)?, BytesMut::new(), Vec::new());
        call.write(&mut request);
        instance.send(&request).await?;
        while let Some(frame) = instance.next_message().await? {
            response.extend(
                matches!(frame.tag, Backend::FunctionCallResponse | Backend::NoticeResponse).then_some(frame),
            );
        }
        self.transaction.end_implicit(self.client).await?;
        self.client.forward(&response);
        Ok(())
    }
}
