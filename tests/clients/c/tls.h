/* What device.c needs from a TLS library. Every failure ends the program. */
#include <stdio.h>
#include <stdlib.h>

#define CHECK(condition, code) \
  do { \
    if (!(condition)) { \
      fprintf(stderr, "%s:%d: error %d\n", __FILE__, __LINE__, (int)(code)); \
      exit(1); \
    } \
  } while (0)

struct der {
  unsigned char bytes[4096];
  size_t length;
};

struct options {
  struct der ca, certificate, key;
  /* 12 or 13. */
  int version;
  /* The code of max_fragment_length: 1 is 512 bytes, 2 is 1,024, and 0 requests no limit. */
  int fragment_code;
};

void tls_connect(int socket, const struct options *options);
void tls_write(const unsigned char *bytes, size_t length);
unsigned char tls_read_byte(void);
