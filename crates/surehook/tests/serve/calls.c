// Preloaded into surehook: appends a line to the file LOG for each process, fork, sync and message to PostgreSQL.
// The file LOG.keys can hold values of 16 bytes. Each statement that contains one gets a line, and so does its round trip.
// LIBRARY is the path of this library, which it passes on to the processes that surehook starts.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <spawn.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

static void note(const char *kind, const char *detail) {
    int log = open(LOG, O_WRONLY | O_APPEND | O_CREAT | O_CLOEXEC, 0666);
    dprintf(log, "%s %s\n", kind, detail);
    close(log);
}

__attribute__((constructor)) static void start(int count, char **arguments) {
    note("process", arguments[count > 1]);
}

int fsync(int file) { return note("sync", program_invocation_short_name), REAL(fsync)(file); }
int fdatasync(int file) { return note("sync", program_invocation_short_name), REAL(fdatasync)(file); }

static int has_key(const void *bytes, size_t length) {
    char key[16];
    int file = open(LOG ".keys", O_RDONLY | O_CLOEXEC), found = 0;
    if (file < 0) return 0;
    while (!found && read(file, key, sizeof key) == sizeof key) found = memmem(bytes, length, key, sizeof key) != NULL;
    close(file);
    return found;
}

ssize_t send(int socket, const void *bytes, size_t length, int flags) {
    int statements = 0;
    // Each part has a type and a length. A statement is a Bind or a Query.
    for (size_t at = 0, size; at + 5 <= length; at += size) {
        const unsigned char *part = (const unsigned char *)bytes + at;
        size = 1 + ((size_t)part[1] << 24 | part[2] << 16 | part[3] << 8 | part[4]);
        if (at + size <= length && (*part == 'B' || *part == 'Q') && has_key(part, size)) {
            note("statement", "");
            statements++;
        }
    }
    return note("message", statements ? "round trip" : ""), REAL(send)(socket, bytes, length, flags);
}

pid_t fork(void) { return note("fork", program_invocation_short_name), REAL(fork)(); }

#define SPAWN(name)                                                                             \
    int name(pid_t *pid, const char *path, const posix_spawn_file_actions_t *actions,           \
             const posix_spawnattr_t *attributes, char *const arguments[], char *const old[]) { \
        char *variables[1024] = {"LD_PRELOAD=" LIBRARY};                                        \
        for (int at = 0; at < 1022 && old[at]; at++) variables[at + 1] = old[at];               \
        return REAL(name)(pid, path, actions, attributes, arguments, variables);                \
    }
SPAWN(posix_spawn)
SPAWN(posix_spawnp)
