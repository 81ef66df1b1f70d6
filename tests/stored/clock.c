// A library for LD_PRELOAD that adds OFFSET_SECS to the wall clock, and leaves the other clocks alone. See ld.so(8).
//
//     cc -shared -fPIC -DOFFSET_SECS=-86400 -o clock.so clock.c

#define _GNU_SOURCE
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

int clock_gettime(clockid_t clock, struct timespec *now) {
    int status = syscall(SYS_clock_gettime, clock, now);
    if (status == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
        now->tv_sec += OFFSET_SECS;
    }
    return status;
}
