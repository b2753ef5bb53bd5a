// latency.c - puts hosts of net.sh far apart: delays the packets between them, and no others. Needs no sch_netem.
// build: gcc -O2 -Wall -o latency latency.c          needs /dev/net/tun, ip(8), root
// use:   latency ROUND_TRIP_MS JITTER_PERCENT NAMESPACE=ADDRESS... &          prints "ready"
//
// Each host gets a TUN device with routes to the other hosts, so connections survive the start and the end. A packet
// takes half the round trip, plus or minus the jitter, and does not overtake earlier packets on its link. On SIGTERM the
// program delivers what it holds and prints "delayed=COUNT". However it exits, the devices and routes go with it.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/if.h>
#include <linux/if_tun.h>
#include <math.h>
#include <netinet/ip.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <time.h>
#include <unistd.h>

enum { HOSTS_MAX = 8, MTU = 1500, READS_MAX = 64, WAIT_MAX_MS = 100 };

struct packet {
    struct packet *next;
    double due_ms;
    ssize_t length;
    unsigned char bytes[];
};

struct link {
    struct packet *first, *last;
};

struct host {
    const char *namespace, *address;
    struct in_addr ip;
};

static struct host hosts[HOSTS_MAX];
static struct pollfd devices[HOSTS_MAX];
static struct link links[HOSTS_MAX][HOSTS_MAX];
static int host_count;
static double one_way_ms, jitter_ms;
static unsigned long delayed;
static volatile sig_atomic_t stopping;

static void fail(const char *what) {
    perror(what);
    exit(1);
}

static void stop(int signal) { stopping = signal; }

static double now_ms(void) {
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return now.tv_sec * 1e3 + now.tv_nsec / 1e6;
}

static void run(const char *command) {
    if (system(command) != 0) {
        fprintf(stderr, "latency: failed: %s\n", command);
        exit(1);
    }
}

static void enter(int host) {
    char path[256];
    snprintf(path, sizeof path, "/run/netns/%s", hosts[host].namespace);
    int namespace = open(path, O_RDONLY | O_CLOEXEC);
    if (namespace < 0 || setns(namespace, CLONE_NEWNET) != 0) fail(path);
    close(namespace);
}

static void add_device(int host) {
    enter(host);
    struct ifreq request = {.ifr_name = "far", .ifr_flags = IFF_TUN | IFF_NO_PI};
    int device = open("/dev/net/tun", O_RDWR | O_NONBLOCK | O_CLOEXEC);
    if (device < 0 || ioctl(device, TUNSETIFF, &request) != 0) fail("/dev/net/tun");
    devices[host] = (struct pollfd){.fd = device, .events = POLLIN};
    // The default queue of 500 packets would drop a part of each burst. Reverse-path filtering would drop every packet on
    // a device without an address.
    char command[256];
    snprintf(command, sizeof command, "ip addr add %s/32 dev far && ip link set far txqueuelen 20000 up", hosts[host].address);
    run(command);
}

static void add_routes(int host) {
    enter(host);
    for (int other = 0; other < host_count; other++) {
        if (other == host) continue;
        char command[256];
        snprintf(command, sizeof command, "ip route add %s/32 dev far", hosts[other].address);
        run(command);
    }
}

// Returns the host that a packet is for, or -1.
static int destination(const struct packet *packet) {
    struct ip header;
    if (packet->length < (ssize_t)sizeof header) return -1;
    memcpy(&header, packet->bytes, sizeof header);
    for (int host = 0; host < host_count; host++)
        if (header.ip_v == 4 && header.ip_dst.s_addr == hosts[host].ip.s_addr) return host;
    return -1;
}

static void receive(int from) {
    for (int reads = 0; reads < READS_MAX; reads++) {
        struct packet *packet = malloc(sizeof *packet + MTU);
        if (!packet) fail("malloc");
        packet->length = read(devices[from].fd, packet->bytes, MTU);
        int to = destination(packet);
        if (to < 0) {
            free(packet);
            return;
        }
        packet->next = NULL;
        packet->due_ms = now_ms() + one_way_ms + (drand48() * 2 - 1) * jitter_ms;
        struct link *link = &links[from][to];
        if (link->first) link->last->next = packet;
        else link->first = packet;
        link->last = packet;
    }
}

// Delivers the packets that are due by then. Returns when the next one is due.
static double deliver(double until_ms) {
    double next_ms = INFINITY;
    for (int from = 0; from < host_count; from++) {
        for (int to = 0; to < host_count; to++) {
            struct link *link = &links[from][to];
            while (link->first && link->first->due_ms <= until_ms) {
                struct packet *packet = link->first;
                link->first = packet->next;
                delayed += write(devices[to].fd, packet->bytes, packet->length) == packet->length;
                free(packet);
            }
            if (link->first && link->first->due_ms < next_ms) next_ms = link->first->due_ms;
        }
    }
    return next_ms;
}

static int parse(int count, char **words) {
    host_count = count - 3;
    if (host_count < 2 || host_count > HOSTS_MAX) return 0;
    one_way_ms = atof(words[1]) / 2;
    jitter_ms = one_way_ms * atof(words[2]) / 100;
    for (int host = 0; host < host_count; host++) {
        char *address = words[host + 3];
        hosts[host].namespace = strsep(&address, "=");
        hosts[host].address = address;
        if (!address || inet_pton(AF_INET, address, &hosts[host].ip) != 1) return 0;
    }
    return one_way_ms > 0;
}

int main(int count, char **words) {
    if (!parse(count, words)) {
        fprintf(stderr, "usage: latency ROUND_TRIP_MS JITTER_PERCENT NAMESPACE=ADDRESS... (2 to %d hosts)\n", HOSTS_MAX);
        return 2;
    }
    signal(SIGTERM, stop);
    signal(SIGINT, stop);
    prctl(PR_SET_PDEATHSIG, SIGTERM);
    // A real link does not slow down when the hosts are busy.
    setpriority(PRIO_PROCESS, 0, -15);
    srand48(getpid());
    for (int host = 0; host < host_count; host++) add_device(host);
    for (int host = 0; host < host_count; host++) add_routes(host);
    puts("ready");
    fflush(stdout);

    while (!stopping) {
        double wait_ms = deliver(now_ms()) - now_ms();
        wait_ms = wait_ms < 0 ? 0 : wait_ms > WAIT_MAX_MS ? WAIT_MAX_MS : wait_ms;
        struct timespec wait = {.tv_nsec = (long)(wait_ms * 1e6)};
        int ready = ppoll(devices, host_count, &wait, NULL);
        if (ready < 0 && errno != EINTR) fail("ppoll");
        for (int host = 0; ready > 0 && host < host_count; host++)
            if (devices[host].revents & POLLIN) receive(host);
    }
    deliver(INFINITY);
    printf("delayed=%lu\n", delayed);
    return 0;
}
