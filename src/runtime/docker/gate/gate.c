// The gate: `quorate-gate PROGRAM [ARGUMENT]...` waits until the agent connects to it, and then becomes the program.
//
// It runs inside any image, so it uses no C library; the headers only supply constants. build.rs compiles it.

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <signal.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <sys/un.h>
#include <unistd.h>

// gate.rs and gate/process.rs depend on these two.
#define EXIT_NO_PROGRAM 127
#define SOCKET_NAME "\0quorate-gate"

#define EXIT_NO_SOCKET 125
// As runc does when the kernel refuses a program that exists.
#define EXIT_EXEC_FAILED 1
// x86-64 delivers a signal only to a handler with this flag.
#define KERNEL_SA_RESTORER 0x04000000

// `call` makes a system call, and returns its result or a negated error number.
#if defined(__x86_64__)
__asm__(".text\n.global _start\n_start: mov %rsp, %rdi\ncall run\n");

static long call(long number, long a, long b, long c, long d) {
    register long r10 __asm__("r10") = d;
    __asm__ volatile("syscall" : "+a"(number) : "D"(a), "S"(b), "d"(c), "r"(r10) : "rcx", "r11", "memory");
    return number;
}
#elif defined(__aarch64__)
__asm__(".text\n.global _start\n_start: mov x0, sp\nbl run\n");

static long call(long number, long a, long b, long c, long d) {
    register long x8 __asm__("x8") = number;
    register long x0 __asm__("x0") = a;
    register long x1 __asm__("x1") = b;
    register long x2 __asm__("x2") = c;
    register long x3 __asm__("x3") = d;
    __asm__ volatile("svc #0" : "+r"(x0) : "r"(x8), "r"(x1), "r"(x2), "r"(x3) : "memory");
    return x0;
}
#endif

static _Noreturn void quit(int code) {
    for (;;) call(SYS_exit_group, code, 0, 0, 0);
}

// The length of `text` up to `separator` or its end.
static long span(const char *text, char separator) {
    long length = 0;
    while (text[length] && text[length] != separator) length++;
    return length;
}

static char *append(char *to, const char *from, long length) {
    while (length--) *to++ = *from++;
    *to = 0;
    return to;
}

static void print(const char *text) {
    call(SYS_write, STDERR_FILENO, (long)text, span(text, 0), 0);
}

static _Noreturn void fail(int code, const char *program, const char *reason) {
    print("exec ");
    print(program);
    print(": ");
    print(reason);
    print("\n");
    quit(code);
}

static const char *describe(long error) {
    if (error == ENOENT) return "no such file or directory";
    if (error == ENOEXEC) return "exec format error";
    if (error == EACCES) return "permission denied";
    if (error == EPERM) return "operation not permitted";
    if (error == E2BIG) return "argument list too long";
    if (error == ETXTBSY) return "text file busy";
    if (error == ENOMEM) return "cannot allocate memory";
    if (error == EAGAIN) return "resource temporarily unavailable";
    return "the kernel cannot run this file";
}

static int is_executable(const char *path) {
    if (call(SYS_faccessat, AT_FDCWD, (long)path, X_OK, 0) < 0) return 0;
    long directory = call(SYS_openat, AT_FDCWD, (long)path, O_DIRECTORY | O_CLOEXEC, 0);
    return directory == -ENOTDIR;
}

static const char *search_path(char **environment) {
    for (; *environment; environment++) {
        const char *entry = *environment;
        const char *prefix = "PATH=";
        while (*prefix && *prefix == *entry) prefix++, entry++;
        if (!*prefix) return entry;
    }
    return "";
}

// The file that the OCI runtime would run for `name`, or null.
static char *find(char *name, char **environment) {
    static char path[PATH_MAX];
    long name_length = span(name, 0);
    if (span(name, '/') < name_length) return is_executable(name) ? name : 0;
    for (const char *directory = search_path(environment);; directory++) {
        long length = span(directory, ':');
        if (length + name_length + 2 <= PATH_MAX) {
            char *end = append(path, directory, length);
            if (length) end = append(end, "/", 1);
            append(end, name, name_length);
            // Runtimes differ on whether a match in a relative directory may run, so that is left to them.
            if (is_executable(path)) return path[0] == '/' ? path : 0;
        }
        directory += length;
        if (!*directory) return 0;
    }
}

static void terminate(int signal) {
    quit(128 + signal);
}

// The first process of a container ignores a signal that has no handler, and would delay the engine's shutdown.
static void exit_on_sigterm(void) {
    // The kernel's struct sigaction: handler, flags, restorer and mask. The handler never returns.
    long action[] = {(long)terminate, KERNEL_SA_RESTORER, (long)terminate, 0};
    call(SYS_rt_sigaction, SIGTERM, (long)action, 0, sizeof action[3]);
}

// An abstract socket belongs to the network namespace, so each run of a container has its own.
static int wait_for_agent(void) {
    static const struct sockaddr_un address = {AF_UNIX, SOCKET_NAME};
    long size = sizeof address.sun_family + sizeof SOCKET_NAME - 1;
    long listener = call(SYS_socket, AF_UNIX, SOCK_STREAM, 0, 0);
    if (call(SYS_bind, listener, (long)&address, size, 0) < 0 || call(SYS_listen, listener, 1, 0, 0) < 0) return 0;
    long connection;
    do connection = call(SYS_accept4, listener, 0, 0, SOCK_CLOEXEC);
    while (connection == -EINTR);
    // The listener goes first: once the agent sees its connection close, the gate must not look shut.
    call(SYS_close, listener, 0, 0, 0);
    return connection >= 0;
}

// `stack` holds the number of arguments, the arguments, a null and the environment.
__attribute__((used)) _Noreturn void run(long *stack) {
    char **arguments = (char **)(stack + 1);
    char **environment = arguments + stack[0] + 1;
    if (stack[0] < 2) quit(EXIT_NO_PROGRAM);
    char *program = find(arguments[1], environment);
    if (!program) fail(EXIT_NO_PROGRAM, arguments[1], "not found, or not executable");
    exit_on_sigterm();
    if (!wait_for_agent()) fail(EXIT_NO_SOCKET, program, "cannot wait for the network");
    long error = -call(SYS_execve, (long)program, (long)(arguments + 1), (long)environment, 0);
    // The engine's init process gives a script without `#!` to the shell.
    if (error == ENOEXEC && call(SYS_getppid, 0, 0, 0, 0) == 1) {
        arguments[0] = "/bin/sh";
        arguments[1] = program;
        call(SYS_execve, (long)arguments[0], (long)arguments, (long)environment, 0);
    }
    fail(EXIT_EXEC_FAILED, program, describe(error));
}
