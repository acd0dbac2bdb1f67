//! Ends at SQS, SNS, Kinesis and Lambda. Bodies that are too large for SQS and SNS go through S3.

mod client;
pub(crate) mod depth;
pub(crate) mod destination;
pub(crate) mod errors;
mod exchange;
pub(crate) mod inbound;
pub(crate) mod kinesis;
pub(crate) mod lambda;
pub(crate) mod outbound;
mod payloads;
pub(crate) mod shapes;
pub(crate) mod source;

/// The attribute with which AWS's extended clients mark a body that points to S3. Its value is the
/// size of the real body.
const PAYLOAD_SIZE: &str = "ExtendedPayloadSize";

/// The attribute that says that the real body is empty, which SQS and SNS do not allow.
const EMPTY_BODY: &str = "Isthmus.EmptyBody";

/// The attribute in which the SQS JMS library has the type of the body: `text`, or `byte` for base64.
const JMS_TYPE: &str = "JMS_SQSMessageType";
