// Gives a process slow syncs and a wrong clock, with LD_PRELOAD. A test changes them in the file $HOST_FAULTS,
// where it also finds the number of syncs.

#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static volatile struct {
    int64_t sync_ms;
    int64_t clock_seconds;
    uint64_t syncs;
} *faults;

__attribute__((constructor)) static void map_faults(void) {
    int file = open(getenv("HOST_FAULTS"), O_RDWR);
    faults = mmap(NULL, sizeof *faults, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (faults == MAP_FAILED) abort();
    close(file);
}

static int sync_slowly(long call, int file) {
    __sync_fetch_and_add(&faults->syncs, 1);
    usleep(faults->sync_ms * 1000);
    return syscall(call, file);
}

int fsync(int file) { return sync_slowly(SYS_fsync, file); }

int fdatasync(int file) { return sync_slowly(SYS_fdatasync, file); }

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = syscall(SYS_clock_gettime, clock, time);
    if (result == 0 && faults && clock == CLOCK_REALTIME) time->tv_sec += faults->clock_seconds;
    return result;
}
