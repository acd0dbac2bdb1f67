//! The broker's process, whose resource usage is reported.

use isthmus_platform::Process;

/// The process with this id; an error if its usage cannot be read.
pub(crate) fn broker_process(id: u32) -> Result<Process, String> {
    Process::with_id(id)
        .ok_or_else(|| format!("there is no process {id} on this machine; see --broker-pid"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_process_names_the_option() {
        assert!(broker_process(std::process::id()).is_ok());
        assert!(broker_process(u32::MAX).is_err_and(|error| error.ends_with("--broker-pid")));
    }
}
