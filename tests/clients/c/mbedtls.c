/* mbedTLS 2 has TLS 1.2 only, and cannot reassemble a handshake message from several records. */
#include <mbedtls/net_sockets.h>
#include <mbedtls/ssl.h>
#include <sys/random.h>

#include "tls.h"

#define TRY(call) \
  do { \
    int result = (call); \
    CHECK(result == 0, result); \
  } while (0)

static mbedtls_ssl_context ssl;

static int fill_random(void *unused, unsigned char *bytes, size_t length) {
  return getrandom(bytes, length, 0) != (ssize_t)length;
}

void tls_connect(int socket, const struct options *options) {
  static mbedtls_net_context net;
  static mbedtls_ssl_config config;
  static mbedtls_x509_crt ca, certificate;
  static mbedtls_pk_context key;
  CHECK(options->version == 12, options->version);
  TRY(mbedtls_x509_crt_parse(&ca, options->ca.bytes, options->ca.length));
  TRY(mbedtls_x509_crt_parse(&certificate, options->certificate.bytes, options->certificate.length));
  TRY(mbedtls_pk_parse_key(&key, options->key.bytes, options->key.length, NULL, 0));
  TRY(mbedtls_ssl_config_defaults(&config, MBEDTLS_SSL_IS_CLIENT, MBEDTLS_SSL_TRANSPORT_STREAM,
                                  MBEDTLS_SSL_PRESET_DEFAULT));
  mbedtls_ssl_conf_rng(&config, fill_random, NULL);
  mbedtls_ssl_conf_ca_chain(&config, &ca, NULL);
  TRY(mbedtls_ssl_conf_own_cert(&config, &certificate, &key));
  TRY(mbedtls_ssl_conf_max_frag_len(&config, options->fragment_code));
  TRY(mbedtls_ssl_setup(&ssl, &config));
  TRY(mbedtls_ssl_set_hostname(&ssl, "localhost"));
  net.fd = socket;
  mbedtls_ssl_set_bio(&ssl, &net, mbedtls_net_send, mbedtls_net_recv, NULL);
  TRY(mbedtls_ssl_handshake(&ssl));
}

void tls_write(const unsigned char *bytes, size_t length) {
  int written = mbedtls_ssl_write(&ssl, bytes, length);
  CHECK(written == (int)length, written);
}

unsigned char tls_read_byte(void) {
  unsigned char byte;
  int count = mbedtls_ssl_read(&ssl, &byte, 1);
  CHECK(count == 1, count);
  return byte;
}
