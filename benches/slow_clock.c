/* Slows the clocks of a dynamically linked program by SLOW_FACTOR, so that it seems to have that many times the processor.
 * Processes with the same SLOW_ORIGIN, a time of CLOCK_MONOTONIC in whole seconds, agree on the time.
 * It covers the calls with which Rust's standard library and tokio read the time and wait. slow_clock.py builds it. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <limits.h>
#include <linux/futex.h>
#include <poll.h>
#include <stdarg.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <time.h>

#define SECOND 1000000000LL
/* Declares `real`, the function of the C library that this one replaces. */
#define REAL(name) \
    static typeof(name) *real; \
    if (!real) real = dlsym(RTLD_NEXT, #name)

static long long factor = 1;
static long long origin;

__attribute__((constructor)) static void read_settings(void) {
    if (getenv("SLOW_FACTOR")) factor = atoll(getenv("SLOW_FACTOR"));
    if (getenv("SLOW_ORIGIN")) origin = atoll(getenv("SLOW_ORIGIN")) * SECOND;
}

static long long to_nanos(struct timespec time) {
    return time.tv_sec * SECOND + time.tv_nsec;
}

static struct timespec from_nanos(long long nanos) {
    return (struct timespec){nanos / SECOND, nanos % SECOND};
}

static struct timespec real_duration(struct timespec slow) {
    return from_nanos(to_nanos(slow) * factor);
}

static struct timespec real_deadline(struct timespec slow) {
    return from_nanos(origin + (to_nanos(slow) - origin) * factor);
}

/* A negative timeout never ends. */
static int real_timeout(int millis) {
    if (millis <= 0) return millis;
    return millis > INT_MAX / factor ? INT_MAX : millis * factor;
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    REAL(clock_gettime);
    int error = real(clock, time);
    if (error || (clock != CLOCK_MONOTONIC && clock != CLOCK_REALTIME && clock != CLOCK_BOOTTIME)) return error;

    struct timespec monotonic = *time;
    if (clock != CLOCK_MONOTONIC) real(CLOCK_MONOTONIC, &monotonic);
    long long elapsed = to_nanos(monotonic) - origin;
    *time = from_nanos(to_nanos(*time) - elapsed + elapsed / factor);
    return 0;
}

int epoll_wait(int epoll, struct epoll_event *events, int count, int millis) {
    REAL(epoll_wait);
    return real(epoll, events, count, real_timeout(millis));
}

int poll(struct pollfd *files, nfds_t count, int millis) {
    REAL(poll);
    return real(files, count, real_timeout(millis));
}

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *time, struct timespec *left) {
    REAL(clock_nanosleep);
    int is_deadline = flags & TIMER_ABSTIME;
    struct timespec longer = is_deadline ? real_deadline(*time) : real_duration(*time);
    int error = real(clock, flags, &longer, left);
    if (error && left && !is_deadline) *left = from_nanos(to_nanos(*left) / factor);
    return error;
}

int nanosleep(const struct timespec *time, struct timespec *left) {
    REAL(nanosleep);
    struct timespec longer = real_duration(*time);
    int error = real(&longer, left);
    if (error && left) *left = from_nanos(to_nanos(*left) / factor);
    return error;
}

/* The standard library waits on a futex until a time of the monotonic clock. */
long syscall(long number, ...) {
    REAL(syscall);
    long arguments[6];
    va_list list;
    va_start(list, number);
    for (int i = 0; i < 6; i++) arguments[i] = va_arg(list, long);
    va_end(list);

    struct timespec deadline;
    if (number == SYS_futex && (arguments[1] & FUTEX_CMD_MASK) == FUTEX_WAIT_BITSET && arguments[3]) {
        deadline = real_deadline(*(struct timespec *)arguments[3]);
        arguments[3] = (long)&deadline;
    }
    return real(number, arguments[0], arguments[1], arguments[2], arguments[3], arguments[4], arguments[5]);
}
