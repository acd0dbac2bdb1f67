//! The cluster and its nodes: status, health checks and the key ring.

pub(crate) mod clock;
pub(crate) mod damage_findings;
pub(crate) mod findings;
mod health_checks;
pub(crate) mod key_ring;
mod leadership;
mod memory;
mod name;
pub(crate) mod node_findings;
pub(crate) mod nodes;
pub(crate) mod progress_findings;
pub(crate) mod report_findings;
pub(crate) mod security_findings;
pub(crate) mod volume_findings;

use crate::api::routes::{Route, table};

pub(super) const ROUTES: &[Route] = table! {
    get    "/api/keys" administrator key_ring::get "The key ring, with which the nodes encrypt logins and access keys";
    post   "/api/keys/rotate" administrator key_ring::rotate "Rotate the key ring; the previous key still decrypts";
    get    "/api/clock" monitoring clock::get "The offsets of the nodes' clocks and of log time";
    post   "/api/clock/correct" administrator clock::correct "Set log time to the clock; TTLs, delays and leases keep their remaining time";
    get    "/api/nodes" monitoring nodes::list "The nodes, with memory, disk and alarms";
    get    "/api/nodes/{name}" monitoring memory::node "A node; `memory=true` adds its memory";
    get    "/api/nodes/{name}/memory" monitoring memory::absolute "A node's memory in bytes";
    get    "/api/nodes/{name}/memory/relative" monitoring memory::relative "A node's memory in percent";
    post   "/api/nodes/{name}/lead" administrator leadership::transfer "Transfer leadership to a node, by its name or number; all clients must reconnect";
    get    "/api/cluster-name" management name::get "The name of the cluster";
    put    "/api/cluster-name" administrator name::put "Rename the cluster";
    get    "/api/health/checks/alarms" management health_checks::alarms "No alarm blocks publishers";
    get    "/api/health/checks/local-alarms" management health_checks::local_alarms "This node has no alarm";
    get    "/api/health/checks/virtual-hosts" management health_checks::core "All virtual hosts are served";
    get    "/api/aliveness-test/{vhost}" management health_checks::aliveness "A queue can be declared";
    get    "/api/health/checks/port-listener/{port}" management health_checks::port "A listener is active on the port";
    get    "/api/health/checks/protocol-listener/{protocol}" management health_checks::protocol "A protocol has a listener";
    get    "/api/health/checks/certificate-expiration/{within}/{unit}" management health_checks::certificates "No certificate expires within the given number of days, weeks, months or years";
    get    "/api/health/checks/ready-to-serve-clients" management health_checks::ready "This node is serving clients";
    get    "/api/health/checks/is-in-service" management health_checks::ready "This node is serving clients";
    get    "/api/health/checks/node-is-quorum-critical" management health_checks::quorum "The cluster would have a majority without this node";
    get    "/api/health/checks/node-is-mirror-sync-critical" management health_checks::core "The node responds: there are no mirrored queues that could be out of sync";
    get    "/api/health/checks/reached-target-cluster-size" management health_checks::core "There is a leader";
    get    "/api/health/checks/below-node-connection-limit" management health_checks::connection_limit "The node is below its connection limit";
    get    "/api/health/checks/metadata-store/initialized" management health_checks::core "Definitions can be read";
    get    "/api/health/checks/metadata-store/initialized/with-data" management health_checks::has_data "There are users and virtual hosts";
    get    "/api/health/checks/quorum-queues-without-elected-leaders/all-vhosts" management health_checks::core "Every queue has a leader";
    get    "/api/health/checks/quorum-queues-without-elected-leaders/vhost/{vhost}" management health_checks::core "Every queue of a virtual host has a leader";
    get    "/api/health/checks/quorum-queues-without-elected-leaders/all-vhosts/pattern/{pattern}" management health_checks::core "Every queue whose name matches has a leader";
    get    "/api/health/checks/quorum-queues-without-elected-leaders/vhost/{vhost}/pattern/{pattern}" management health_checks::core "Every queue of a virtual host whose name matches has a leader";
    get    "/api/healthchecks/node" management health_checks::core "The node answers";
    get    "/api/healthchecks/node/{node}" management health_checks::core "The node answers";
};
