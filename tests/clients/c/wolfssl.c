/* Debian's wolfSSL fails on a TLS 1.3 ticket whose nonce has more than 8 bytes. */
#include <wolfssl/options.h>
#include <wolfssl/ssl.h>

#include "tls.h"

#define TRY(call) \
  do { \
    int result = (call); \
    CHECK(result == WOLFSSL_SUCCESS, ssl ? wolfSSL_get_error(ssl, result) : result); \
  } while (0)
#define DER(file) (file).bytes, (file).length, WOLFSSL_FILETYPE_ASN1

static WOLFSSL *ssl;

void tls_connect(int socket, const struct options *options) {
  TRY(wolfSSL_Init());
  WOLFSSL_CTX *context = wolfSSL_CTX_new(options->version == 13 ? wolfTLSv1_3_client_method()
                                                                : wolfTLSv1_2_client_method());
  TRY(wolfSSL_CTX_load_verify_buffer(context, DER(options->ca)));
  TRY(wolfSSL_CTX_use_certificate_buffer(context, DER(options->certificate)));
  TRY(wolfSSL_CTX_use_PrivateKey_buffer(context, DER(options->key)));
  ssl = wolfSSL_new(context);
  if (options->fragment_code) TRY(wolfSSL_UseMaxFragment(ssl, options->fragment_code));
  TRY(wolfSSL_check_domain_name(ssl, "localhost"));
  TRY(wolfSSL_set_fd(ssl, socket));
  TRY(wolfSSL_connect(ssl));
}

void tls_write(const unsigned char *bytes, size_t length) {
  int written = wolfSSL_write(ssl, bytes, length);
  CHECK(written == (int)length, wolfSSL_get_error(ssl, written));
}

unsigned char tls_read_byte(void) {
  unsigned char byte;
  int count = wolfSSL_read(ssl, &byte, 1);
  CHECK(count == 1, wolfSSL_get_error(ssl, count));
  return byte;
}
