//! elasticmq
