//! Resource usage of processes, from libproc.

use std::ffi::c_int;
use std::mem::MaybeUninit;
use std::time::Duration;

unsafe extern "C" {
    /// Part of libproc since macOS 10.14, but not of its public header.
    fn proc_reset_footprint_interval(pid: c_int) -> c_int;
}

/// A process on this machine.
#[derive(Clone, Debug)]
pub struct Process {
    id: c_int,
}

impl Process {
    /// The calling process.
    pub fn this() -> Process {
        Process { id: rustix::process::getpid().as_raw_pid() }
    }

    /// The process with this id, if its usage can be read.
    pub fn with_id(id: u32) -> Option<Process> {
        Some(Process { id: id.try_into().ok()? }).filter(|it| it.usage().is_some())
    }

    /// CPU time of all its threads, user and system.
    pub fn cpu(&self) -> Option<Duration> {
        let usage = self.usage()?;
        // These are ticks of the time base, which are nanoseconds only on Intel.
        let per_second = u128::from(super::sysctl(c"hw.tbfrequency")?);
        let ticks = u128::from(usage.ri_user_time + usage.ri_system_time);
        let nanos = (ticks * 1_000_000_000).checked_div(per_second)?;
        Some(Duration::from_nanos(nanos.try_into().ok()?))
    }

    /// Its physical footprint. The resident size would include pages that the allocator has given
    /// back, and miss compressed ones.
    pub fn resident_bytes(&self) -> Option<u64> {
        Some(self.usage()?.ri_phys_footprint)
    }

    /// The peak of its physical footprint.
    pub fn peak_bytes(&self) -> Option<u64> {
        Some(self.usage()?.ri_interval_max_phys_footprint)
    }

    /// Resets the peak, if the caller is allowed to.
    pub fn reset_peak(&self) {
        // SAFETY: the call takes only a number.
        unsafe { proc_reset_footprint_interval(self.id) };
    }

    fn usage(&self) -> Option<libc::rusage_info_v4> {
        let mut usage = MaybeUninit::<libc::rusage_info_v4>::zeroed();
        // SAFETY: the buffer has the type that belongs to the flavor. It consists of integers, so
        // any content is valid.
        unsafe {
            let result =
                libc::proc_pid_rusage(self.id, libc::RUSAGE_INFO_V4, usage.as_mut_ptr().cast());
            (result == 0).then(|| usage.assume_init())
        }
    }
}

/// How many file descriptors this process has open.
pub fn open_descriptors() -> Option<u64> {
    // One of those counted is the directory being read.
    Some((std::fs::read_dir("/dev/fd").ok()?.count() as u64).saturating_sub(1))
}

/// How many threads this process has.
pub fn thread_count() -> Option<u64> {
    let mut info = MaybeUninit::<libc::proc_taskinfo>::zeroed();
    let (id, size) = (Process::this().id, size_of_val(&info) as c_int);
    // SAFETY: the buffer has `size` bytes. It consists of integers, so any content is valid.
    let info = unsafe {
        let written =
            libc::proc_pidinfo(id, libc::PROC_PIDTASKINFO, 0, info.as_mut_ptr().cast(), size);
        (written == size).then(|| info.assume_init())
    };
    info?.pti_threadnum.try_into().ok()
}
