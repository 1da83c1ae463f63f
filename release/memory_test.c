/* Compares the functions of memory.c with plain loops, for all short lengths, alignments and overlaps. */
#include <assert.h>
#include <stddef.h>

void *memcpy(void *target, const void *source, size_t n);
void *memmove(void *target, const void *source, size_t n);
int memcmp(const void *left, const void *right, size_t n);

enum { SIZE = 8192, SHORT_MAX = 100 };
static unsigned char bytes[SIZE];

/* No two nearby bytes are equal. */
static unsigned char original(size_t at) {
    return at % 251;
}

static void check_copy(void *copy(void *, const void *, size_t), size_t to, size_t from, size_t n) {
    size_t end = (to > from ? to : from) + n + SHORT_MAX;
    for (size_t at = 0; at < end; at++)
        bytes[at] = original(at);

    assert(copy(bytes + to, bytes + from, n) == bytes + to);

    for (size_t at = 0; at < end; at++)
        assert(bytes[at] == original(at >= to && at < to + n ? at - to + from : at));
}

static void check_comparison(size_t n, size_t difference) {
    unsigned char *left = bytes + 1, *right = bytes + SIZE / 2;
    for (size_t at = 0; at <= n; at++)
        left[at] = right[at] = at;
    /* Bytes count as unsigned, and only the first difference decides. */
    left[difference] = 0x80, right[difference] = 0x7f;
    left[difference + 1] = 0, right[difference + 1] = 0xff;

    int order = memcmp(left, right, n), reverse = memcmp(right, left, n);
    assert(difference < n ? order > 0 && reverse < 0 : order == 0 && reverse == 0);
}

int main(void) {
    for (size_t n = 0; n <= SHORT_MAX; n++) {
        for (size_t to = 0; to <= 2 * SHORT_MAX + 16; to++)
            check_copy(memmove, to, SHORT_MAX + n % 16, n);
        for (size_t difference = 0; difference <= n; difference++)
            check_comparison(n, difference);
        check_copy(memcpy, 3 + n, 3, n);
    }

    for (size_t n = 2040; n <= 2056; n++) {
        size_t distances[] = {0, 1, 15, 16, 17, n - 1, n, n + 1};
        for (size_t i = 0; i < sizeof distances / sizeof *distances; i++) {
            check_copy(memmove, 5 + distances[i], 5, n);
            check_copy(memmove, 5, 5 + distances[i], n);
        }
    }
    return 0;
}
