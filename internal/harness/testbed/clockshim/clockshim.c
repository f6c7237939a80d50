// This library shifts the wall clock of a program that loads it with LD_PRELOAD. The monotonic
// clock stays as it is, as when somebody sets the system's time.
//
// DISTLOCK_CLOCK names a file that contains the shift in nanoseconds, as an int64.
//
// The functions call the kernel directly and allocate nothing. The allocator of Redis reads the
// clock, so dlsym would recurse.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

static int64_t shift(void) {
	int saved = errno;
	int64_t ns = 0;
	const char *path = getenv("DISTLOCK_CLOCK");
	int fd = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
	if (fd >= 0) {
		if (read(fd, &ns, sizeof ns) != sizeof ns)
			ns = 0;
		close(fd);
	}
	errno = saved;
	return ns;
}

int clock_gettime(clockid_t clock, struct timespec *t) {
	const int64_t second = 1000000000;
	int result = syscall(SYS_clock_gettime, clock, t);
	if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
		int64_t ns = t->tv_sec * second + t->tv_nsec + shift();
		t->tv_sec = ns / second;
		t->tv_nsec = ns % second;
	}
	return result;
}

int gettimeofday(struct timeval *tv, void *zone) {
	if (zone && syscall(SYS_gettimeofday, NULL, zone) != 0)
		return -1;
	struct timespec t;
	clock_gettime(CLOCK_REALTIME, &t);
	TIMESPEC_TO_TIMEVAL(tv, &t);
	return 0;
}

time_t time(time_t *out) {
	struct timespec t;
	clock_gettime(CLOCK_REALTIME, &t);
	if (out)
		*out = t.tv_sec;
	return t.tv_sec;
}
