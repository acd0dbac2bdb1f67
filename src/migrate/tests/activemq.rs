//! activemq
