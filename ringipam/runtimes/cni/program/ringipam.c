/* The CNI program: passes its environment and standard input to the daemon, and prints the answer.
 *
 * It is plain POSIX, without standard I/O and without memory allocation, as a runtime starts it several times for each
 * container, on hosts where nothing else of ringipam may be installed. hatch_build.py compiles it.
 *
 * The request is POST /v1/cni. Its body has every CNI_* variable as KEY=VALUE with a zero byte (and perhaps
 * RINGIPAM_ADDRESSES and RINGIPAM_FAILED_ADD), another zero byte, and standard input unchanged. The program prints the
 * body of the answer. Status 200 is success, anything else is failure.
 *
 * An ADD waits for a daemon that restarts, as most runtimes do not try again. No other command waits for that.
 *
 * The daemon refuses an ADD by which the host would lose its IPv6 default route, and names the interfaces in the header
 * Ringipam-Accept-Ra. The daemon may not write to /proc/sys. So the program sets their accept_ra to 2, and asks again.
 *
 * A DEL must not be lost (CNI SPEC, "DEL": a plugin should complete it without error even if resources are missing).
 * If the daemon does not answer a DEL, the program stores it as a tombstone: a file with the body of the request, which
 * the daemon carries out when it is back.
 */

#define _XOPEN_SOURCE 700 /* POSIX.1-2008 with SIGXFSZ */

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h> /* declares renameat */
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/time.h>
#include <sys/un.h>
#include <time.h>
#include <unistd.h>

enum {
    BODY_SIZE_MAX = 512 * 1024, /* limit of the daemon (ringipam/server/http.py) */
    ADDRESSES_SIZE_MAX = 32 * 1024,
    NETWORK_NAMESPACE = 0x40000000, /* CLONE_NEWNET, which like setns is not in POSIX */
    ANSWER_SIZE_MAX = 1024 * 1024,
    SOCKET_SIZE = sizeof(((struct sockaddr_un *)0)->sun_path),
    DIRECTORY_SIZE = 256,
    MARK_SIZE = 17,
    INTERFACE_SIZE = 16, /* IFNAMSIZ */
    LONG_S = 60,
    SHORT_S = 10,
    RESTART_S = 8, /* longer than RestartSec of the unit, and the daemon's start */
    PAUSE_MS = 50
};

/* `ringipam cni install` replaces these paths in the copy that it installs, so that the program needs no configuration
 * file. It finds each path by its mark, which occurs only once in the file. They are volatile, as a compiler may copy a
 * constant to where it is used, without the mark. */
static volatile char built_in_socket[MARK_SIZE + SOCKET_SIZE] = "@RINGIPAM-SOCKET@/run/ringipam/ringipam.sock";
static volatile char built_in_directory[MARK_SIZE + DIRECTORY_SIZE] = "@RINGIPAM-CNIDIR@/var/lib/ringipam/cni";

#define VERSION_LETTERS "0123456789abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ.-+"

extern char **environ;
int setns(int fd, int kind);

static char request[BODY_SIZE_MAX + 256];
static char *const body = request + 256; /* the request's headers are written in front of it */
static size_t body_size, input_at;
static char answer[ANSWER_SIZE_MAX];
static char socket_path[SOCKET_SIZE], directory_path[4096];
static struct timespec deadline;

/* ── text ──────────────────────────────────────────────────────────────────────────────────────────────── */

static char text[16 * 1024]; /* more than two paths in which every byte is escaped */
static size_t text_size;

static void add(const char *part)
{
    while (*part && text_size < sizeof text)
        text[text_size++] = *part++;
}

static void add_number(unsigned long long number)
{
    char digits[24], *at = digits + sizeof digits - 1;

    *at = '\0';
    do
        *--at = (char)('0' + number % 10);
    while (number /= 10);
    add(at);
}

/* Add text inside a JSON string. Paths may contain any byte but zero. */
static void add_escaped(const char *part)
{
    char one[3] = "\\";

    for (; *part; part++) {
        if (*part == '"' || *part == '\\') {
            one[1] = *part;
            add(one);
        } else {
            char plain[2] = {(unsigned char)*part < 0x20 || (unsigned char)*part > 0x7e ? '?' : *part, '\0'};
            add(plain);
        }
    }
}

/* ── time ──────────────────────────────────────────────────────────────────────────────────────────────── */

static void set_deadline(int seconds)
{
    clock_gettime(CLOCK_MONOTONIC, &deadline);
    deadline.tv_sec += seconds;
}

static int remaining_ms(void)
{
    struct timespec now;
    long long ms;

    clock_gettime(CLOCK_MONOTONIC, &now);
    ms = (long long)(deadline.tv_sec - now.tv_sec) * 1000 + (deadline.tv_nsec - now.tv_nsec) / 1000000;
    return ms > 0 ? (int)ms : 0;
}

/* Wait until `fd` is ready. Returns -1 and sets errno after the deadline. */
static int wait_for(int fd, short events)
{
    struct pollfd one = {fd, events, 0};
    int found;

    while ((found = poll(&one, 1, remaining_ms())) < 0 && errno == EINTR)
        ;
    if (found == 0)
        errno = ETIMEDOUT;
    return found > 0 ? 0 : -1;
}

/* ── input ─────────────────────────────────────────────────────────────────────────────────────────────── */

static int is_first_of_its_name(char **entry, size_t name_size)
{
    char **earlier;

    for (earlier = environ; earlier < entry; earlier++)
        if (strncmp(*earlier, *entry, name_size + 1) == 0)
            return 0;
    return 1;
}

/* Not by if_nametoindex, which makes the kernel start modprobe for a missing name. */
static int lacks_interface(const char *name)
{
    int all = openat(AT_FDCWD, "/proc/sys/net/ipv4/conf", O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    return all >= 0 && openat(all, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC) < 0;
}

static void list_addresses(size_t end)
{
    static const char *const lists[] = {"/proc/self/net/if_inet6", "/proc/self/net/fib_trie"};
    const char name[] = "RINGIPAM_ADDRESSES=";
    size_t at;
    ssize_t got;

    memcpy(body + body_size, name, sizeof name - 1);
    body_size += sizeof name - 1;
    for (at = 0; at < 2; at++) {
        int fd = openat(AT_FDCWD, lists[at], O_RDONLY | O_CLOEXEC);

        while ((got = read(fd, body + body_size, end - body_size)) > 0)
            body_size += (size_t)got;
    }
    body[body_size++] = '\0';
}

/* Add RINGIPAM_ADDRESSES, unless the container has the interface `unless`: the addresses in its network namespace, as
 * the kernel lists them. The daemon may lack the permission to read them. */
static void read_addresses(const char *unless)
{
    const char *netns = getenv("CNI_NETNS");
    size_t end = body_size + ADDRESSES_SIZE_MAX;
    int own = openat(AT_FDCWD, "/proc/self/ns/net", O_RDONLY | O_CLOEXEC);
    int fd = netns ? openat(AT_FDCWD, netns, O_RDONLY | O_CLOEXEC) : -1;

    if (end > BODY_SIZE_MAX / 2 || fd < 0 || setns(fd, NETWORK_NAMESPACE) < 0)
        return;
    if (!unless || lacks_interface(unless))
        list_addresses(end);
    setns(own, NETWORK_NAMESPACE); /* otherwise the daemon takes this process for one of the container */
}

/* Add RINGIPAM_FAILED_ADD if the main plugin that sends this DEL was itself started for an ADD. It may leave the
 * address on the container's interface. */
static void note_failed_add(void)
{
    static const char adds[] = "\0CNI_COMMAND=ADD", note[] = "RINGIPAM_FAILED_ADD=1";
    size_t at, size = 1; /* each variable follows a zero byte, as `answer` is still empty */
    ssize_t got;
    int fd;

    text_size = 0;
    add("/proc/");
    add_number((unsigned long long)getppid());
    add("/environ");
    text[text_size] = '\0';
    if (body_size + sizeof note >= BODY_SIZE_MAX || (fd = openat(AT_FDCWD, text, O_RDONLY | O_CLOEXEC)) < 0)
        return;
    while ((got = read(fd, answer + size, sizeof answer - size)) > 0)
        size += (size_t)got;
    close(fd);
    for (at = 0; at + sizeof adds <= size; at++)
        if (!answer[at] && memcmp(answer + at, adds, sizeof adds) == 0) {
            memcpy(body + body_size, note, sizeof note);
            body_size += sizeof note;
            break;
        }
    memset(answer, 0, size);
}

/* Add every CNI_* variable, then an empty one. If a name occurs twice, the first counts, as for getenv. */
static int read_environment(const char *command)
{
    char **entry, *equals;

    for (entry = environ; *entry; entry++) {
        size_t size = strlen(*entry) + 1;

        if (strncmp(*entry, "CNI_", 4) != 0 || !(equals = strchr(*entry, '=')))
            continue;
        if (!is_first_of_its_name(entry, (size_t)(equals - *entry)))
            continue;
        if (size + 1 > BODY_SIZE_MAX - body_size) {
            errno = EFBIG;
            return -1;
        }
        memcpy(body + body_size, *entry, size);
        body_size += size;
    }
    if (strcmp(command, "ADD") == 0)
        read_addresses(NULL);
    if (strcmp(command, "DEL") == 0) {
        note_failed_add();
        read_addresses(getenv("CNI_IFNAME")); /* a main plugin does not remove an interface that was renamed */
    }
    body[body_size++] = '\0';
    input_at = body_size;
    return 0;
}

static int read_input(void)
{
    char beyond;

    for (;;) {
        size_t room = BODY_SIZE_MAX - body_size;
        ssize_t got;

        if (wait_for(STDIN_FILENO, POLLIN) < 0)
            return -1;
        got = room ? read(STDIN_FILENO, body + body_size, room) : read(STDIN_FILENO, &beyond, 1);
        if (got == 0)
            return 0;
        if (got < 0 && errno != EINTR && errno != EAGAIN)
            return -1;
        if (got > 0 && !room) {
            errno = EFBIG;
            return -1;
        }
        if (got > 0)
            body_size += (size_t)got;
    }
}

/* Return whether to read standard input. VERSION also works without any, as by hand on a terminal. */
static int has_input(const char *command)
{
    struct pollfd input = {.fd = STDIN_FILENO, .events = POLLIN};

    return strcmp(command, "VERSION") != 0 || poll(&input, 1, 200) > 0;
}

/* Return the cniVersion in standard input, without parsing the rest of the JSON, or 1.1.0 if there is none. */
static const char *version(void)
{
    static char found[33];
    const char *key = "\"cniVersion\"", *at = body + input_at, *end = body + body_size;
    size_t size = 0;

    for (; end - at > 12; at++) {
        if (memcmp(at, key, 12) != 0)
            continue;
        for (at += 12; at < end && strchr(" \t\r\n:", *at) && *at; at++)
            ;
        if (at < end && *at++ == '"')
            while (at < end && size < 32 && *at && strchr(VERSION_LETTERS, *at))
                found[size++] = *at++;
        if (at < end && *at == '"' && size)
            return found;
        break;
    }
    return "1.1.0";
}

/* Set `path` to the value of `variable`, or to the built-in path. Returns -1 if it is too long and was cut off. */
static int choose_path(char *path, size_t size, const char *variable, const volatile char *built_in, size_t limit)
{
    const char *value = getenv(variable);
    size_t at;

    if (value && path == socket_path && strncmp(value, "unix://", 7) == 0)
        value += value[7] == '/' ? 7 : 6; /* the path is absolute, also without a third slash */
    if (value && *value) {
        size_t length = strlen(value);

        memcpy(path, value, length < size ? length : size - 1);
        return length < size ? 0 : -1;
    }
    for (at = 0; at + 1 < limit && built_in[MARK_SIZE + at]; at++)
        path[at] = built_in[MARK_SIZE + at];
    return 0;
}

/* ── output ────────────────────────────────────────────────────────────────────────────────────────────── */

static int write_all(int fd, const char *from, size_t size)
{
    while (size) {
        ssize_t wrote = write(fd, from, size);

        if (wrote < 0) {
            struct pollfd one = {fd, POLLOUT, 0};

            if (errno == EAGAIN)
                poll(&one, 1, 1000);
            else if (errno != EINTR)
                return -1;
            continue;
        }
        from += wrote;
        size -= (size_t)wrote;
    }
    return 0;
}

/* Begin a CNI error result (SPEC, "Error"). It goes to standard output, as runtimes read it only there. */
static void begin_error(const char *code)
{
    text_size = 0;
    add("{\"cniVersion\":\"");
    add(version());
    add("\",\"code\":");
    add(code);
    add(",\"msg\":\"");
}

static int end_error(void)
{
    add("\"}\n");
    write_all(STDOUT_FILENO, text, text_size);
    return 1;
}

static const char *what_happened(int reason)
{
    return reason == ETIMEDOUT ? "it took too long" : strerror(reason);
}

static int bad_input(int reason)
{
    if (reason == EFBIG) {
        begin_error("7");
        add("standard input and the CNI_* variables are larger than 524288 bytes:"
            " make the network configuration smaller");
    } else {
        begin_error("5");
        add("cannot read standard input: ");
        add(what_happened(reason));
    }
    return end_error();
}

static void add_unanswered(const char *why)
{
    add("no answer from the ringipam daemon at ");
    add_escaped(socket_path);
    add(": ");
    add_escaped(why);
}

static int unanswered(const char *code, const char *why)
{
    begin_error(code);
    add_unanswered(why);
    add("; start it on this host, or look at its log, and try again");
    return end_error();
}

/* Print the supported versions. The program does so itself only if the daemon does not answer. */
static int print_versions(void)
{
    text_size = 0;
    add("{\"cniVersion\":\"");
    add(version());
    add("\",\"supportedVersions\":[\"0.1.0\",\"0.2.0\",\"0.3.0\",\"0.3.1\",\"0.4.0\",\"1.0.0\",\"1.1.0\"]}\n");
    return write_all(STDOUT_FILENO, text, text_size) < 0;
}

/* ── the exchange ──────────────────────────────────────────────────────────────────────────────────────── */

static int connect_to_daemon(void)
{
    struct sockaddr_un place = {.sun_family = AF_UNIX};
    int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);

    if (fd < 0)
        return -1;
    memcpy(place.sun_path, socket_path, sizeof place.sun_path);
    for (;;) {
        /* a daemon that hangs accepts no connections, so connecting waits for room in its queue: limit that */
        int ms = remaining_ms();
        struct timeval limit = {ms / 1000, ms % 1000 * 1000 + 1};

        setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &limit, sizeof limit);
        if (connect(fd, (struct sockaddr *)&place, sizeof place) == 0)
            return fd;
        if (errno == EAGAIN)
            errno = ETIMEDOUT;
        if (errno != EINTR) {
            int reason = errno;

            close(fd);
            errno = reason;
            return -1;
        }
    }
}

/* Connect to a daemon that may be about to start: try for `seconds` while its socket is missing or refuses. */
static int connect_within(int seconds)
{
    int fd, end_ms = remaining_ms() - seconds * 1000;

    while ((fd = connect_to_daemon()) < 0 && (errno == ENOENT || errno == ECONNREFUSED)) {
        int ms = remaining_ms();

        if (ms <= end_ms || ms == 0)
            break;
        poll(NULL, 0, PAUSE_MS);
    }
    return fd;
}

static int send_request(int fd)
{
    const char *from;
    size_t size;

    text_size = 0;
    add("POST /v1/cni HTTP/1.1\r\nHost: ringipam\r\nConnection: close\r\n"
        "Content-Type: application/octet-stream\r\nContent-Length: ");
    add_number(body_size);
    add("\r\n\r\n");
    from = body - text_size;
    memcpy(body - text_size, text, text_size);
    size = text_size + body_size;
    while (size) {
        ssize_t sent = send(fd, from, size, MSG_DONTWAIT | MSG_NOSIGNAL);

        if (sent < 0 && errno == EAGAIN) {
            if (wait_for(fd, POLLOUT) < 0)
                return -1;
        } else if (sent < 0 && errno != EINTR) {
            return -1;
        } else if (sent > 0) {
            from += sent;
            size -= (size_t)sent;
        }
    }
    return 0;
}

/* Return where the body of the answer begins, or 0 if its headers are not complete yet. */
static size_t head_size(size_t size)
{
    size_t at;

    for (at = 4; at <= size; at++)
        if (memcmp(answer + at - 4, "\r\n\r\n", 4) == 0)
            return at;
    return 0;
}

static int is_status_line(size_t head)
{
    size_t at;

    if (head < 16 || memcmp(answer, "HTTP/1.", 7) != 0 || answer[8] != ' ')
        return 0;
    for (at = 9; at < 12; at++)
        if (answer[at] < '0' || answer[at] > '9')
            return 0;
    return 1;
}

/* Return whether `at` begins with `name`, ignoring case. `name` is in lower case. */
static int is_named(const char *at, const char *name)
{
    for (; *name; at++, name++)
        if (*at != *name && (*at < 'A' || *at > 'Z' || *at - 'A' + 'a' != *name))
            return 0;
    return 1;
}

/* Return the value of a header, which ends with '\r', or NULL. `name` begins with the line break before it. */
static const char *header(size_t head, const char *name)
{
    const char *at, *end = answer + head;
    size_t size = strlen(name);

    for (at = answer; (size_t)(end - at) > size + 1; at++)
        if (is_named(at, name))
            return at + size + strspn(at + size, " \t");
    return NULL;
}

/* Return the Content-Length (RFC 9110, 8.6), or -1 if it is missing or malformed. */
static long content_length(size_t head)
{
    const char *at = header(head, "\r\ncontent-length:");
    long length = 0;

    if (!at || *at < '0' || *at > '9')
        return -1;
    for (; *at >= '0' && *at <= '9'; at++)
        if (length <= ANSWER_SIZE_MAX)
            length = length * 10 + (*at - '0');
    return *at == '\r' ? length : -1;
}

struct reply {
    int status; /* 0 if there is no reply */
    const char *body;
    size_t size;
    const char *why; /* why there is no reply */
};

static struct reply no_reply(const char *why)
{
    struct reply none = {0, NULL, 0, why};

    return none;
}

/* Receive a complete answer. One that is shorter than its Content-Length counts as no reply. */
static struct reply receive_reply(int fd)
{
    size_t size = 0, head = 0;
    long length = 0;

    for (;;) {
        ssize_t got = recv(fd, answer + size, ANSWER_SIZE_MAX - size, MSG_DONTWAIT);

        if (got < 0 && errno == EAGAIN) {
            if (wait_for(fd, POLLIN) < 0)
                return no_reply(what_happened(errno));
            continue;
        }
        if (got < 0 && errno == EINTR)
            continue;
        if (got < 0)
            return no_reply(what_happened(errno));
        if (got == 0)
            return no_reply("the connection was closed too early");
        size += (size_t)got;
        if (!head && (head = head_size(size)) && (!is_status_line(head) || (length = content_length(head)) < 0))
            return no_reply("another program answers there");
        if ((!head && size == ANSWER_SIZE_MAX) || (head && (size_t)length > ANSWER_SIZE_MAX - head))
            return no_reply("the answer is too long");
        if (head && size - head >= (size_t)length) {
            struct reply whole = {0, NULL, 0, NULL};

            whole.status = (answer[9] - '0') * 100 + (answer[10] - '0') * 10 + (answer[11] - '0');
            whole.body = answer + head;
            whole.size = (size_t)length;
            return whole;
        }
    }
}

static struct reply ask_daemon(const char *command)
{
    struct reply reply;
    int fd = connect_within(strcmp(command, "ADD") == 0 ? RESTART_S : 0);

    if (fd < 0)
        return no_reply(what_happened(errno));
    /* a server may refuse a request before it is sent completely, so read the answer also after such an error */
    if (send_request(fd) < 0 && errno != EPIPE && errno != ECONNRESET)
        reply = no_reply(what_happened(errno));
    else
        reply = receive_reply(fd);
    close(fd);
    if (reply.status && reply.status != 200 && (!reply.size || reply.body[0] != '{'))
        return no_reply("it refuses requests"); /* not a CNI result, so no runtime could read it */
    return reply;
}

/* ── the IPv6 default route ────────────────────────────────────────────────────────────────────────────── */

static int hex_digit(char letter)
{
    if (letter >= '0' && letter <= '9')
        return letter - '0';
    return letter >= 'a' && letter <= 'f' ? letter - 'a' + 10 : -1;
}

/* Decode the name of an interface. Returns what follows it, or NULL if it is none. */
static const char *read_interface(const char *at, char *name)
{
    size_t size = 0;

    for (; size + 1 < INTERFACE_SIZE && hex_digit(at[0]) >= 0 && hex_digit(at[1]) >= 0; at += 2)
        name[size++] = (char)(hex_digit(at[0]) * 16 + hex_digit(at[1]));
    name[size] = '\0';
    return size && !strchr(name, '/') && (*at == ' ' || *at == '\r') ? at + (*at == ' ') : NULL;
}

/* Let an interface go on hearing its router while the host forwards packets. Returns whether that has worked. */
static int accept_advertisements(const char *interface)
{
    int fd, is_written;

    text_size = 0;
    add("/proc/sys/net/ipv6/conf/");
    add(interface);
    add("/accept_ra");
    text[text_size] = '\0';
    if ((fd = openat(AT_FDCWD, text, O_WRONLY | O_CLOEXEC)) < 0)
        return 0;
    is_written = write_all(fd, "2", 1) == 0;
    close(fd);
    return is_written;
}

/* Protect the interfaces that a refusal names. Returns whether there was any, so that the ADD is worth repeating. */
static int keep_default_routes(struct reply refusal)
{
    const char *at = header((size_t)(refusal.body - answer), "\r\nringipam-accept-ra:");
    char interface[INTERFACE_SIZE];
    int has_any = 0;

    while (at && (at = read_interface(at, interface)))
        has_any |= accept_advertisements(interface);
    return has_any;
}

/* ── tombstones ────────────────────────────────────────────────────────────────────────────────────────── */

/* Open a directory in `parent`, and create it if it is missing. It gets the owner of its parent, as the daemon may run
 * as another user and must be able to remove files from it. */
static int enter_directory(int parent, const char *name)
{
    struct stat owner;
    int fd = openat(parent, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    if (fd >= 0 || errno != ENOENT)
        return fd;
    if (mkdirat(parent, name, 0700) < 0)
        return errno == EEXIST ? openat(parent, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC) : -1;
    fd = openat(parent, name, O_RDONLY | O_DIRECTORY | O_CLOEXEC | O_NOFOLLOW);
    if (fd < 0 || fsync(parent) < 0)
        return -1;
    if (fstat(parent, &owner) == 0 && fchown(fd, owner.st_uid, owner.st_gid) < 0)
        return fd; /* not permitted, which is no failure */
    return fd;
}

static int open_directory(void)
{
    char path[sizeof directory_path], *name = path, *end;
    int fd = openat(AT_FDCWD, directory_path[0] == '/' ? "/" : ".", O_RDONLY | O_DIRECTORY | O_CLOEXEC);

    memcpy(path, directory_path, sizeof path);
    for (; fd >= 0 && name; name = end) {
        int next;

        if ((end = strchr(name, '/')))
            *end++ = '\0';
        if (!*name)
            continue;
        next = enter_directory(fd, name);
        if (next < 0)
            return -1; /* errno is set; `fd` stays open, as this process ends soon */
        close(fd);
        fd = next;
    }
    return fd;
}

/* Write the request's body to a file in `directory`. Returns 0 when it is on disk; otherwise errno says why. */
static int write_tombstone(int directory)
{
    struct timespec now;
    struct stat owner;
    const char *hidden = text, *name = text + 1;
    int fd, reason;

    clock_gettime(CLOCK_REALTIME, &now);
    text_size = 0;
    add(".del-");
    add_number((unsigned long long)getpid());
    add("-");
    add_number((unsigned long long)now.tv_sec * 1000000000ULL + (unsigned long long)now.tv_nsec);
    text[text_size] = '\0';
    fd = openat(directory, hidden, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (fd < 0)
        return -1;
    if (fstat(directory, &owner) == 0 && fchown(fd, owner.st_uid, owner.st_gid) < 0)
        errno = 0; /* not permitted, which is no failure */
    if (write_all(fd, body, body_size) == 0 && fsync(fd) == 0 && renameat(directory, hidden, directory, name) == 0)
        return fsync(directory);
    reason = errno;
    unlinkat(directory, hidden, 0);
    errno = reason;
    return -1;
}

static int bury(const char *why)
{
    int directory = -1;
    const char *failed;

    if (choose_path(directory_path, sizeof directory_path, "RINGIPAM_CNI_DIR", built_in_directory, DIRECTORY_SIZE) < 0)
        errno = ENAMETOOLONG;
    else
        directory = open_directory();
    if (directory >= 0 && write_tombstone(directory) == 0)
        return 0;
    failed = strerror(errno);
    begin_error("11");
    add_unanswered(why);
    add("; and the release could not be stored in ");
    add_escaped(directory_path);
    add(": ");
    add_escaped(failed);
    add("; repair one of the two, and try again");
    return end_error();
}

/* ── the program ───────────────────────────────────────────────────────────────────────────────────────── */

static int about(void)
{
    text_size = 0;
    add("ringipam, a CNI IPAM plugin: addresses from the ringipam daemon of this host.\n"
        "A container runtime starts it. CNI protocol versions supported:"
        " 0.1.0, 0.2.0, 0.3.0, 0.3.1, 0.4.0, 1.0.0, 1.1.0\n");
    write_all(STDERR_FILENO, text, text_size);
    return 0;
}

int main(void)
{
    const char *command = getenv("CNI_COMMAND");
    struct reply reply;

    if (!command || !*command)
        return about();
    signal(SIGPIPE, SIG_IGN);
    signal(SIGXFSZ, SIG_IGN); /* a tombstone beyond the limit on file sizes is an error like a full disk */
    /* ADD, CHECK and GC may take long: an ADD waits for space, and a GC may release thousands of addresses */
    set_deadline(strcmp(command, "ADD") && strcmp(command, "CHECK") && strcmp(command, "GC") ? SHORT_S : LONG_S);
    if (read_environment(command) < 0 || (has_input(command) && read_input() < 0))
        return bad_input(errno);
    if (choose_path(socket_path, sizeof socket_path, "RINGIPAM_SOCKET", built_in_socket, SOCKET_SIZE) < 0)
        reply = no_reply("RINGIPAM_SOCKET is too long for a socket");
    else
        reply = ask_daemon(command);
    if (strcmp(command, "ADD") == 0 && reply.status == 400 && keep_default_routes(reply))
        reply = ask_daemon(command);
    if (strcmp(command, "DEL") == 0 && (reply.status == 0 || reply.status == 503))
        return bury(reply.why ? reply.why : "it cannot do it now");
    if (reply.status)
        return write_all(STDOUT_FILENO, reply.body, reply.size) < 0 || reply.status != 200;
    if (strcmp(command, "VERSION") == 0)
        return print_versions();
    return unanswered(strcmp(command, "STATUS") == 0 ? "50" : "11", reply.why);
}
