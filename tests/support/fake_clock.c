/* A preload library that gives all dynamically linked programs of a test machine their own clocks; see fake_clock.py.
 *
 * /etc/fake-clock is a list of periods, to which the test appends. The last period has the current offsets from the real
 * clocks. Earlier periods translate file times, which the kernel takes from the real clock.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdint.h>
#include <sys/epoll.h>
#include <sys/inotify.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <sys/timerfd.h>
#include <sys/timex.h>
#include <threads.h>
#include <time.h>
#include <unistd.h>

#define STATE_FILE "/etc/fake-clock"
#define PERIODS_MAX 4096
#define TIMERS_MAX 1024
#define SECOND 1000000000LL
#define MILLISECOND 1000000LL
#define SLICE (500 * MILLISECOND) /* how soon a sleeping thread notices that its deadline has passed */

/* Declares `real`, the C library's version of a function. */
#define REAL(function) \
    static __typeof__(function) *real; \
    if (!real) real = dlsym(RTLD_NEXT, #function)

struct period {
    int64_t real_start, wall_offset, monotonic_offset; /* nanoseconds */
};

static const volatile struct state {
    int64_t count, is_synchronized;
    struct period periods[PERIODS_MAX];
} *state;

__attribute__((constructor)) static void map_state(void) {
    int fd = open(STATE_FILE, O_RDONLY | O_CLOEXEC);
    if (fd < 0) return;
    void *mapping = mmap(NULL, sizeof *state, PROT_READ, MAP_SHARED, fd, 0);
    if (mapping != MAP_FAILED) state = mapping;
    close(fd);
}

static int64_t to_ns(const struct timespec *time) {
    return time->tv_sec > INT64_MAX / SECOND / 4 * 3 ? INT64_MAX / 4 * 3 : time->tv_sec * SECOND + time->tv_nsec;
}

static struct timespec from_ns(int64_t ns) {
    return ns < 1 ? (struct timespec){0, 1} : (struct timespec){ns / SECOND, ns % SECOND};
}

static int64_t offset(clockid_t clock) {
    if (!state) return 0;
    const volatile struct period *period = &state->periods[state->count - 1];
    switch (clock) {
    case CLOCK_REALTIME: case CLOCK_REALTIME_COARSE: case CLOCK_TAI:
        return period->wall_offset;
    case CLOCK_MONOTONIC: case CLOCK_MONOTONIC_COARSE: case CLOCK_MONOTONIC_RAW: case CLOCK_BOOTTIME:
        return period->monotonic_offset;
    default:
        return 0;
    }
}

/* Reading the clocks */

int clock_gettime(clockid_t clock, struct timespec *time) {
    REAL(clock_gettime);
    int result = real(clock, time);
    if (result == 0 && offset(clock)) *time = from_ns(to_ns(time) + offset(clock));
    return result;
}

static int64_t now(clockid_t clock) {
    struct timespec time;
    clock_gettime(clock, &time);
    return to_ns(&time);
}

int gettimeofday(struct timeval *time, void *zone) {
    int64_t ns = now(CLOCK_REALTIME);
    *time = (struct timeval){ns / SECOND, ns % SECOND / 1000};
    return 0;
}

time_t time(time_t *copy) {
    time_t seconds = now(CLOCK_REALTIME) / SECOND;
    if (copy) *copy = seconds;
    return seconds;
}

int timespec_get(struct timespec *time, int base) {
    *time = from_ns(now(CLOCK_REALTIME));
    return base;
}

/* Reports whether the clock is synchronized. Never adjusts the real clock. */
int adjtimex(struct timex *status) {
    if (status->modes) return errno = EPERM, -1;
    int is_synchronized = state && state->is_synchronized;
    *status = (struct timex){.status = is_synchronized ? 0 : STA_UNSYNC, .maxerror = is_synchronized ? 1000 : 16000000};
    gettimeofday(&status->time, NULL);
    return is_synchronized ? TIME_OK : TIME_ERROR;
}

int ntp_adjtime(struct timex *status) { return adjtimex(status); }

/* File times. A time outside the periods was set explicitly, or is older than the machine. */

static void translate(struct timespec *time) {
    int64_t ns = to_ns(time);
    if (!state || ns > now(CLOCK_REALTIME) - offset(CLOCK_REALTIME)) return;
    for (int64_t index = state->count - 1; index >= 0; index--) {
        if (ns >= state->periods[index].real_start) {
            *time = from_ns(ns + state->periods[index].wall_offset);
            return;
        }
    }
}

#define STAT(function, parameters, arguments) \
    int function parameters { \
        REAL(function); \
        int result = real arguments; \
        if (result == 0) translate(&status->st_mtim), translate(&status->st_ctim); \
        return result; \
    }

STAT(stat, (const char *path, struct stat *status), (path, status))
STAT(lstat, (const char *path, struct stat *status), (path, status))
STAT(fstat, (int fd, struct stat *status), (fd, status))
STAT(fstatat, (int fd, const char *path, struct stat *status, int flags), (fd, path, status, flags))
STAT(stat64, (const char *path, struct stat64 *status), (path, status))
STAT(lstat64, (const char *path, struct stat64 *status), (path, status))
STAT(fstat64, (int fd, struct stat64 *status), (fd, status))
STAT(fstatat64, (int fd, const char *path, struct stat64 *status, int flags), (fd, path, status, flags))

/* Programs that were built for glibc before 2.33, such as conda's Python, call these instead. */
int __xstat64(int, const char *path, struct stat64 *status) { return stat64(path, status); }
int __lxstat64(int, const char *path, struct stat64 *status) { return lstat64(path, status); }
int __fxstat64(int, int fd, struct stat64 *status) { return fstat64(fd, status); }
int __fxstatat64(int, int fd, const char *path, struct stat64 *status, int flags) { return fstatat64(fd, path, status, flags); }

/* Deadlines, which the kernel expects on the real clocks */

static struct timespec real_deadline(clockid_t clock, const struct timespec *deadline) {
    return from_ns(to_ns(deadline) - offset(clock));
}

int sem_timedwait(sem_t *semaphore, const struct timespec *deadline) {
    return sem_clockwait(semaphore, CLOCK_REALTIME, deadline);
}

int pthread_cond_clockwait(pthread_cond_t *condition, pthread_mutex_t *mutex, clockid_t clock, const struct timespec *deadline) {
    REAL(pthread_cond_clockwait);
    struct timespec until = real_deadline(clock, deadline);
    return real(condition, mutex, clock, &until);
}

int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *deadline) {
    int is_monotonic = condition->__data.__wrefs & 2; /* glibc has no function that returns this attribute */
    return pthread_cond_clockwait(condition, mutex, is_monotonic ? CLOCK_MONOTONIC : CLOCK_REALTIME, deadline);
}

int cnd_timedwait(cnd_t *condition, mtx_t *mutex, const struct timespec *deadline) {
    REAL(cnd_timedwait);
    struct timespec until = real_deadline(CLOCK_REALTIME, deadline);
    return real(condition, mutex, &until);
}

/* The clock of a timer is unknown here; Headworks uses only monotonic ones. */
int timer_settime(timer_t timer, int flags, const struct itimerspec *setting, struct itimerspec *previous) {
    REAL(timer_settime);
    struct itimerspec translated = *setting;
    if (flags & TIMER_ABSTIME && to_ns(&setting->it_value))
        translated.it_value = real_deadline(CLOCK_MONOTONIC, &setting->it_value);
    return real(timer, flags, &translated, previous);
}

/* Long waits are cut into slices, so that they end when the test lets time pass. */

static struct timespec end_of_slice(clockid_t clock, const struct timespec *deadline) {
    int64_t shift = offset(clock), latest = now(clock) + SLICE;
    return from_ns((to_ns(deadline) < latest ? to_ns(deadline) : latest) - shift);
}

static int slice_ms(int64_t deadline) {
    int64_t left = deadline - now(CLOCK_MONOTONIC);
    return left <= 0 ? 0 : ((left < SLICE ? left : SLICE) + MILLISECOND - 1) / MILLISECOND;
}

int sem_clockwait(sem_t *semaphore, clockid_t clock, const struct timespec *deadline) {
    REAL(sem_clockwait);
    for (;;) {
        struct timespec until = end_of_slice(clock, deadline);
        int result = real(semaphore, clock, &until);
        if (result == 0 || errno != ETIMEDOUT || now(clock) >= to_ns(deadline)) return result;
    }
}

int clock_nanosleep(clockid_t clock, int flags, const struct timespec *deadline, struct timespec *left) {
    REAL(clock_nanosleep);
    if (!(flags & TIMER_ABSTIME)) return real(clock, flags, deadline, left);
    for (;;) {
        struct timespec until = end_of_slice(clock, deadline);
        int result = real(clock, flags, &until, left);
        if (result != 0 || now(clock) >= to_ns(deadline)) return result;
    }
}

int epoll_wait(int fd, struct epoll_event *events, int count, int timeout_ms) {
    REAL(epoll_wait);
    if (timeout_ms <= 0) return real(fd, events, count, timeout_ms);
    for (int64_t deadline = now(CLOCK_MONOTONIC) + timeout_ms * MILLISECOND;;) {
        int result = real(fd, events, count, slice_ms(deadline));
        if (result != 0 || now(CLOCK_MONOTONIC) >= deadline) return result;
    }
}

int poll(struct pollfd *fds, nfds_t count, int timeout_ms) {
    REAL(poll);
    if (timeout_ms <= 0) return real(fds, count, timeout_ms);
    for (int64_t deadline = now(CLOCK_MONOTONIC) + timeout_ms * MILLISECOND;;) {
        int result = real(fds, count, slice_ms(deadline));
        if (result != 0 || now(CLOCK_MONOTONIC) >= deadline) return result;
    }
}

int ppoll(struct pollfd *fds, nfds_t count, const struct timespec *timeout, const sigset_t *mask) {
    REAL(ppoll);
    if (!timeout || to_ns(timeout) <= SLICE) return real(fds, count, timeout, mask);
    for (int64_t deadline = now(CLOCK_MONOTONIC) + to_ns(timeout);;) {
        struct timespec slice = from_ns(slice_ms(deadline) * MILLISECOND);
        int result = real(fds, count, &slice, mask);
        if (result != 0 || now(CLOCK_MONOTONIC) >= deadline) return result;
    }
}

/* TFD_TIMER_CANCEL_ON_SET. A timer on the wall clock never expires, but becomes readable when the test steps the clock
 * and touches the state file. Reading its eight bytes fails, as for a cancelled timer, until it is set again.
 */

static char is_step_watch[TIMERS_MAX];

int timerfd_create(int clock, int flags) {
    REAL(timerfd_create);
    int is_watch = state && clock == CLOCK_REALTIME;
    int fd = is_watch ? inotify_init1(IN_NONBLOCK | IN_CLOEXEC) : real(clock, flags);
    if (is_watch) inotify_add_watch(fd, STATE_FILE, IN_ATTRIB);
    if (fd >= 0 && fd < TIMERS_MAX) is_step_watch[fd] = is_watch;
    return fd;
}

int timerfd_settime(int fd, int flags, const struct itimerspec *setting, struct itimerspec *previous) {
    REAL(timerfd_settime);
    if (fd >= 0 && fd < TIMERS_MAX && is_step_watch[fd]) {
        char events[4096];
        while (read(fd, events, sizeof events) > 0) continue;
        return 0;
    }
    struct itimerspec translated = *setting;
    if (flags & TFD_TIMER_ABSTIME && to_ns(&setting->it_value))
        translated.it_value = real_deadline(CLOCK_MONOTONIC, &setting->it_value);
    return real(fd, flags, &translated, previous);
}
