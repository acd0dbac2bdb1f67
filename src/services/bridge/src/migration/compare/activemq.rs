//! Reads ActiveMQ's queues from Jolokia. Its topics need no definition.

use isthmus_model::Table;

use super::inventory::Inventory;
use super::rabbitmq::{durable_queue, text};
use crate::migration::survey::Management;
use crate::migration::survey::activemq::{beans, read_all};

pub(super) async fn inventory(api: &Management<'_>) -> Result<Inventory, String> {
    let responses = read_all(api, &[("destinationType=Queue,destinationName=*", "Name")]).await?;
    let mut all = Inventory::default();
    for queue in beans(&responses[0])? {
        all.add_queue(&durable_queue(text(queue, "Name"), Table::default()));
    }
    Ok(all)
}
