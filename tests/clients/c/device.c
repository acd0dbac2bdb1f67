/* An MQTT 3.1.1 device that resumes its session, and prints and acknowledges COUNT messages.
 *     device PORT CLIENT_ID COUNT VERSION FRAGMENT_CODE CA.der CERTIFICATE.der KEY.der
 */
#include <arpa/inet.h>
#include <errno.h>
#include <string.h>

#include "tls.h"

static unsigned char body[65536];

static void load(struct der *der, const char *path) {
  FILE *file = fopen(path, "rb");
  CHECK(file, errno);
  der->length = fread(der->bytes, 1, sizeof der->bytes, file);
  fclose(file);
}

static size_t read_packet(int type) {
  unsigned char byte = tls_read_byte();
  CHECK(byte >> 4 == type, byte);
  size_t length = 0, shift = 0;
  do {
    byte = tls_read_byte();
    length |= (size_t)(byte & 127) << shift;
    shift += 7;
  } while (byte & 128);
  CHECK(length <= sizeof body, length);
  for (size_t i = 0; i < length; i++) body[i] = tls_read_byte();
  return length;
}

int main(int argc, char **argv) {
  CHECK(argc == 9 && strlen(argv[2]) < 100, argc);
  struct options options = {.version = atoi(argv[4]), .fragment_code = atoi(argv[5])};
  load(&options.ca, argv[6]);
  load(&options.certificate, argv[7]);
  load(&options.key, argv[8]);

  struct sockaddr_in address = {.sin_family = AF_INET, .sin_port = htons(atoi(argv[1]))};
  address.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
  int tcp = socket(AF_INET, SOCK_STREAM, 0);
  CHECK(connect(tcp, (struct sockaddr *)&address, sizeof address) == 0, errno);
  tls_connect(tcp, &options);

  size_t id = strlen(argv[2]);
  unsigned char login[128] = {0x10, 12 + id, 0, 4, 'M', 'Q', 'T', 'T', 4, 0, 0, 60, 0, id};
  memcpy(login + 14, argv[2], id);
  tls_write(login, 14 + id);
  CHECK(read_packet(2) == 2 && body[1] == 0, body[1]);

  for (int left = atoi(argv[3]); left > 0; left--) {
    size_t length = read_packet(3), at = 2 + (body[0] << 8 | body[1]);
    printf("%.*s\n", (int)(length - at - 2), body + at + 2);
    tls_write((unsigned char[]){0x40, 2, body[at], body[at + 1]}, 4);
  }
  tls_write((unsigned char[]){0xE0, 0}, 2);
  return 0;
}
