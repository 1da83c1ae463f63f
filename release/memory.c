/*
 * memcpy, memmove and memcmp for the static x86-64 binary.
 *
 * musl's versions use `rep movs`, which is slow to start and very slow backwards, and compare one byte at a time. A binary
 * that is optimized for size calls them for each small copy, so they took a fifth of a DNS answer's CPU time.
 * These need only SSE2, which every x86-64 processor has. release/build tests them with memory_test.c.
 */
#include <stddef.h>
#include <stdint.h>

#define UNALIGNED __attribute__((aligned(1), may_alias))
typedef uint32_t UNALIGNED u32;
typedef uint64_t UNALIGNED u64;
typedef char __attribute__((vector_size(16))) UNALIGNED block;

#define BLOCK sizeof(block)
/* From this many bytes on, `rep` is quicker than a loop. */
#define REP_MIN 2048

/* Copies between one and two values of a type. It reads both ends before it writes, so the ranges may overlap. */
#define COPY_ENDS(type, to, from, n) do { \
        type first = *(const type *)(from), last = *(const type *)((from) + (n) - sizeof(type)); \
        *(type *)(to) = first; \
        *(type *)((to) + (n) - sizeof(type)) = last; \
    } while (0)

void *memmove(void *target, const void *source, size_t n) {
    char *to = target;
    const char *from = source;

    if (n <= 2 * BLOCK) {
        if (n >= BLOCK) {
            COPY_ENDS(block, to, from, n);
        } else if (n >= 8) {
            COPY_ENDS(u64, to, from, n);
        } else if (n >= 4) {
            COPY_ENDS(u32, to, from, n);
        } else if (n > 0) {
            char middle = from[n / 2];
            COPY_ENDS(char, to, from, n);
            to[n / 2] = middle;
        }
        return target;
    }

    size_t ahead = (uintptr_t)to - (uintptr_t)from;
    if (n >= REP_MIN && ahead >= n && -ahead >= n) {
        __asm__ volatile("rep movsb" : "+D"(to), "+S"(from), "+c"(n) : : "memory");
        return target;
    }

    /* The loops leave an end that may be shorter than a block, and may overwrite its source. */
    block first = *(const block *)from, last = *(const block *)(from + n - BLOCK);
    if (ahead >= n) {
        for (size_t start = BLOCK; start < n - BLOCK; start += BLOCK)
            *(block *)(to + start) = *(const block *)(from + start);
    } else {
        for (size_t end = n - BLOCK; end > BLOCK; end -= BLOCK)
            *(block *)(to + end - BLOCK) = *(const block *)(from + end - BLOCK);
    }
    *(block *)to = first;
    *(block *)(to + n - BLOCK) = last;
    return target;
}

void *memcpy(void *target, const void *source, size_t n) {
    return memmove(target, source, n);
}

int memcmp(const void *left, const void *right, size_t n) {
    const unsigned char *a = left, *b = right;

    for (; n >= 8 && *(const u64 *)a == *(const u64 *)b; n -= 8)
        a += 8, b += 8;
    for (; n > 0; n--, a++, b++)
        if (*a != *b)
            return *a - *b;
    return 0;
}
