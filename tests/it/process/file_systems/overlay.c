// Imitates an overlay file system whose lower layer has the data directory: it does not rename those folders.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <string.h>
#include <sys/stat.h>

int rename(const char *from, const char *to) {
    struct stat status;
    int is_folder = stat(from, &status) == 0 && S_ISDIR(status.st_mode);
    int is_new = strstr(from, "/recovery/") || strstr(from, ".partial");
    if (is_folder && !is_new) {
        errno = EXDEV;
        return -1;
    }

    int (*next)(const char *, const char *) = dlsym(RTLD_NEXT, "rename");
    return next(from, to);
}
