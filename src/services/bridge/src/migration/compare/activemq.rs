//! Reads ActiveMQ's queues from Jolokia. Its topics need no definition.

use isthmus_model::Table;
use serde_json::json;

use super::inventory::Inventory;
use super::rabbitmq::{durable_queue, text};
use crate::migration::survey::Management;
use crate::migration::survey::activemq::beans;

const QUEUES: &str =
    "org.apache.activemq:type=Broker,brokerName=*,destinationType=Queue,destinationName=*";

pub(super) async fn inventory(api: &Management<'_>) -> Result<Inventory, String> {
    let request = json!({ "type": "read", "mbean": QUEUES, "attribute": ["Name"] });
    let response = api.ask("api/jolokia", "", Some(&request)).await?;
    let mut all = Inventory::default();
    for queue in beans(&response)? {
        all.add_queue(&durable_queue(text(queue, "Name"), Table::default()));
    }
    Ok(all)
}
