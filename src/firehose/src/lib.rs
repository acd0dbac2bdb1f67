//! What Firehose does with records: processors, file formats and destinations.
