//! The queues and topics of an AWS account.
