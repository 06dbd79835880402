/* Preloaded into a node, it delays each sync. The size of the file $SYNC_DELAY_FILE is the delay in
 * milliseconds, so that a change is atomic. Without that file there is no delay. */

#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int delayed(long call, int descriptor) {
    const char *path = getenv("SYNC_DELAY_FILE");
    struct stat file;
    if (path && stat(path, &file) == 0) {
        struct timespec left = {file.st_size / 1000, file.st_size % 1000 * 1000000};
        while (nanosleep(&left, &left) != 0 && errno == EINTR) {}
    }
    return syscall(call, descriptor);
}

int fsync(int descriptor) { return delayed(SYS_fsync, descriptor); }

int fdatasync(int descriptor) { return delayed(SYS_fdatasync, descriptor); }
