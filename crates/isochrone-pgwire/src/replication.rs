//! The stream behind START_REPLICATION: CopyData both ways, until the client says CopyDone or the server drains.

use isochrone_types::output::ReplicationStream;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::backend::Session;
use crate::connection::{Connection, Link, MessageError};
use crate::encode;
use crate::error::{Failure, protocol};

impl<W: AsyncWrite + Unpin + Send, S: Session> Connection<W, S> {
    pub(crate) async fn copy_both<R: AsyncRead + Unpin + Send>(
        &mut self,
        link: &mut Link<R>,
        mut sender: Box<dyn ReplicationStream>,
    ) -> Result<(), MessageError> {
        encode::copy_response(&mut self.out.buf, b'W', 0, false);
        self.out.due = true;
        let streamed = self.stream(link, &mut *sender).await;
        // A write that failed may have left the client's last confirmation unread.
        while streamed.is_err()
            && link.input.rest().starts_with(b"d")
            && let Ok(Some(frame)) = link.input.frame()
        {
            let _over_anyway = sender.receive(link.input.body(frame));
        }
        let stored = sender.finish().await;
        streamed?;
        stored?;
        encode::empty(&mut self.out.buf, b'c');
        // Subscribers expect this one, and then that of the command.
        encode::command_complete(&mut self.out.buf, "COPY 0");
        Ok(())
    }

    async fn stream<R: AsyncRead + Unpin + Send>(
        &mut self,
        link: &mut Link<R>,
        sender: &mut dyn ReplicationStream,
    ) -> Result<(), MessageError> {
        let mut ends = self.session.copy_end();
        // The client is heard while it does not read, so the link gets an output with nothing to write.
        let mut nothing = crate::output::Output::new(tokio::io::sink());
        loop {
            sender.store().await?;
            let (timed_out, writing) = (sender.timed_out(), self.out.due);
            tokio::select! {
                biased;
                frame = link.next(&mut nothing, true, &mut ends) => match frame?? {
                    frame if frame.tag == b'd' => sender.receive(link.input.body(frame))?,
                    frame if frame.tag == b'c' => return Ok(()),
                    frame if frame.tag == b'X' => return Err(Failure::Closed.into()),
                    frame => return Err(Failure::Fatal(protocol(format!("invalid standby message type {}", frame.tag))).into()),
                },
                why = timed_out => return Err(Failure::Fatal(why).into()),
                written = self.out.flush(), if writing => written?,
                messages = sender.next(), if !writing => for message in messages? {
                    self.out.make_room(message.len())?;
                    encode::copy_data(&mut self.out.buf, &message);
                    self.out.due = true;
                },
            }
        }
    }
}
