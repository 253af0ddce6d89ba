/* Encrypts and decrypts blocks as VolumeCipher does. cipher.c has the format. */
#ifndef BOREAL_CIPHER_H
#define BOREAL_CIPHER_H

#include "log.h"

enum {
	AES_KEY_BYTES = 32,
	SALT_BYTES = 16,
	COUNTER_BYTES = 8,
	TAG_BYTES = 16,
	CIPHERTEXT_AT = SALT_BYTES + COUNTER_BYTES,
	CIPHER_OVERHEAD = CIPHERTEXT_AT + TAG_BYTES,
};

/* The algorithms and functions of the system's libcrypto, in the order of native_cipher.py. */
struct libcrypto
{
	const void *aes_256_gcm, *sha256;
	void *(*EVP_CIPHER_CTX_new)(void);
	void (*EVP_CIPHER_CTX_free)(void *context);
	int (*EVP_CIPHER_CTX_ctrl)(void *context, int operation, int bytes, void *data);
	int (*EVP_CipherInit_ex)(void *context, const void *cipher, void *engine, const uint8_t *key,
							 const uint8_t *nonce, int encrypts);
	int (*EVP_CipherUpdate)(void *context, uint8_t *to, int *length, const uint8_t *from,
							int bytes);
	int (*EVP_CipherFinal_ex)(void *context, uint8_t *to, int *length);
	uint8_t *(*HMAC)(const void *digest, const void *key, int key_bytes, const void *data,
					 size_t bytes, uint8_t *to, unsigned *length);
};

/*
 * A volume's key, which any number of threads may use at once. Must match NativeCipher
 * (native_cipher.py).
 *
 * No nonce repeats under a session key: each of these structures has a random salt of its own,
 * `next_nonce` only rises, also when a write fails, and a copy made by fork refuses to encrypt.
 */
struct cipher
{
	const struct libcrypto *libcrypto;
	uint8_t data_key[AES_KEY_BYTES];
	uint8_t salt[SALT_BYTES];
	uint64_t next_nonce;
	int64_t pid; /* of the process that drew the salt */
};

/* The associated data of a block: where it belongs. */
struct location
{
	const void *prefix, *rest;
	size_t prefix_bytes, rest_bytes;
};

/* Write the block of `bytes` of plaintext, which is CIPHER_OVERHEAD longer. False on failure. */
bool encrypt_block(struct cipher *cipher, struct location location, const uint8_t *plaintext,
				   size_t bytes, uint8_t *block);

/*
 * Decrypt a block of `bytes` in place; its plaintext then begins at CIPHERTEXT_AT. False if it was
 * altered or belongs to another location.
 */
bool decrypt_block(const struct cipher *cipher, struct location location, uint8_t *block,
				   size_t bytes);

#endif
