//! A connection that carries no messages.

use isthmus_contract::jms::{Kind, is_pattern};
use isthmus_openwire::client::Commands;

use super::Connection;
use crate::context::Context;
use crate::definition::Uri;
use crate::end::Failure;

pub(crate) struct Control(Connection);

impl Control {
    pub(crate) async fn open(cx: &Context, uris: &[Uri]) -> Result<Control, Failure> {
        Connection::open(cx, uris, None).await.map(Control)
    }

    pub(crate) async fn create_queue(&mut self, name: &str) -> Result<(), Failure> {
        if name.contains([',', '?']) || is_pattern(name) {
            return Err(Failure::refused("ActiveMQ would not read its name as that of one queue"));
        }
        self.0.call(|it, out| it.create_destination(out, Kind::Queue, name)).await
    }

    /// How many XA transactions wait for their coordinator. No queue counts their messages.
    pub(crate) async fn prepared_transactions(&mut self) -> Result<usize, Failure> {
        let count = self.0.call_for_list(Commands::recover).await?;
        count.ok_or_else(|| Failure::refused("the server does not list its XA transactions"))
    }

    pub(crate) async fn close(self) -> Result<(), Failure> {
        self.0.close().await
    }
}
