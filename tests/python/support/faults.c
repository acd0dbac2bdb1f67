/* The LD_PRELOAD shim of faults.py, which changes the mapped control file while the broker runs. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <netinet/in.h>
#include <signal.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define POLL_MS 10

/* The same layout as `_Control` in faults.py. */
struct control {
    int64_t clock_offset_s, sync_ms, read_ms, write_ms, delayed_calls, source_address,
        syncs_until_kill;
};

/* Other libraries' constructors may run before ours. */
static struct control no_faults;
static volatile struct control *control = &no_faults;

__attribute__((constructor)) static void map_control(void) {
    const char *path = getenv("FAULT_CONTROL");
    if (!path) return;
    int fd = open(path, O_RDWR);
    void *mapped = mmap(NULL, sizeof no_faults, PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
    if (mapped == MAP_FAILED) {
        perror(path);
        abort();
    }
    close(fd);
    control = mapped;
}

/* Rereads the delay, so that clearing it releases a hanging call. */
static void delay(volatile int64_t *ms) {
    if (*ms) __sync_fetch_and_add(&control->delayed_calls, 1);
    for (int64_t waited = 0; waited < *ms; waited += POLL_MS) usleep(POLL_MS * 1000);
}

static void before_sync(void) {
    if (control->syncs_until_kill > 0 && !__sync_sub_and_fetch(&control->syncs_until_kill, 1))
        kill(getpid(), SIGKILL);
    delay(&control->sync_ms);
}

int fsync(int fd) {
    before_sync();
    return syscall(SYS_fsync, fd);
}

int fdatasync(int fd) {
    before_sync();
    return syscall(SYS_fdatasync, fd);
}

ssize_t pread64(int fd, void *buffer, size_t count, off64_t offset) {
    delay(&control->read_ms);
    return syscall(SYS_pread64, fd, buffer, count, offset);
}

ssize_t pwrite64(int fd, const void *buffer, size_t count, off64_t offset) {
    delay(&control->write_ms);
    return syscall(SYS_pwrite64, fd, buffer, count, offset);
}

int connect(int fd, const struct sockaddr *address, socklen_t length) {
    if (control->source_address && address->sa_family == AF_INET) {
        struct sockaddr_in source = {AF_INET, 0, {htonl(control->source_address)}};
        int on = 1;
        setsockopt(fd, IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, &on, sizeof on);
        if (bind(fd, (struct sockaddr *)&source, sizeof source)) return -1;
    }
    return syscall(SYS_connect, fd, address, length);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    if (!result && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE))
        time->tv_sec += control->clock_offset_s;
    return result;
}
