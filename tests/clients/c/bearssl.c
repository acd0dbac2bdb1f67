/* BearSSL derives max_fragment_length from its buffers, and aborts on a larger encrypted record. */
#include <bearssl.h>
#include <string.h>
#include <unistd.h>

#include "tls.h"

static br_ssl_client_context client;
static br_sslio_context io;
static struct der ca_name;
static int tcp;

static int receive(void *unused, unsigned char *bytes, size_t length) {
  ssize_t count = read(tcp, bytes, length);
  return count > 0 ? count : -1;
}

static int transmit(void *unused, const unsigned char *bytes, size_t length) {
  return write(tcp, bytes, length);
}

static void append_name(void *unused, const void *bytes, size_t length) {
  memcpy(ca_name.bytes + ca_name.length, bytes, length);
  ca_name.length += length;
}

void tls_connect(int socket, const struct options *options) {
  static br_x509_decoder_context ca;
  static br_x509_trust_anchor anchor;
  static br_x509_minimal_context verifier;
  static br_x509_certificate certificate;
  static br_skey_decoder_context key;
  static unsigned char input[BR_SSL_BUFSIZE_INPUT], output[BR_SSL_BUFSIZE_OUTPUT];
  CHECK(options->version == 12, options->version);

  br_x509_decoder_init(&ca, append_name, NULL);
  br_x509_decoder_push(&ca, options->ca.bytes, options->ca.length);
  CHECK(br_x509_decoder_get_pkey(&ca), br_x509_decoder_last_error(&ca));
  anchor = (br_x509_trust_anchor){
      {ca_name.bytes, ca_name.length}, BR_X509_TA_CA, *br_x509_decoder_get_pkey(&ca)};
  br_ssl_client_init_full(&client, &verifier, &anchor, 1);

  br_skey_decoder_init(&key);
  br_skey_decoder_push(&key, options->key.bytes, options->key.length);
  CHECK(br_skey_decoder_get_ec(&key), br_skey_decoder_last_error(&key));
  certificate.data = (unsigned char *)options->certificate.bytes;
  certificate.data_len = options->certificate.length;
  br_ssl_client_set_single_ec(&client, &certificate, 1, br_skey_decoder_get_ec(&key), BR_KEYTYPE_SIGN,
                              0, br_ec_get_default(), br_ecdsa_sign_asn1_get_default());

  size_t unused = options->fragment_code ? 16384 - (256 << options->fragment_code) : 0;
  br_ssl_engine_set_buffers_bidi(&client.eng, input, sizeof input - unused, output,
                                 sizeof output - unused);
  CHECK(br_ssl_client_reset(&client, "localhost", 0), br_ssl_engine_last_error(&client.eng));
  tcp = socket;
  br_sslio_init(&io, &client.eng, receive, NULL, transmit, NULL);
}

void tls_write(const unsigned char *bytes, size_t length) {
  CHECK(br_sslio_write_all(&io, bytes, length) == 0 && br_sslio_flush(&io) == 0,
        br_ssl_engine_last_error(&client.eng));
}

unsigned char tls_read_byte(void) {
  unsigned char byte;
  CHECK(br_sslio_read(&io, &byte, 1) == 1, br_ssl_engine_last_error(&client.eng));
  return byte;
}
