/*
 * Encrypts and decrypts the blocks of an encrypted volume with AES-256-GCM.
 *
 *   offset          size           content
 *   0               SALT_BYTES     the salt, from which the session key is derived
 *   SALT_BYTES      COUNTER_BYTES  the nonce counter, big-endian
 *   CIPHERTEXT_AT   as plaintext   the ciphertext
 *   after that      TAG_BYTES      the tag, which also covers the block's location
 *
 * Invariants:
 * - No nonce is used twice under one session key (`struct cipher` says why).
 * - A block that was altered or moved is an error of `decrypt_block`.
 *
 * `VolumeCipher` in boreal/security/encryption.py is the reference, and describes the keys.
 * test_append_fast_path.py has each of the two decrypt the other's blocks, and
 * test_encrypted_log_in_c.py looks for repeated nonces on disk.
 */
#include "cipher.h"

#include <pthread.h>
#include <stdlib.h>
#include <unistd.h>

enum { NONCE_BYTES = 12, CACHED_KEYS = 64 };
enum { EVP_CTRL_AEAD_GET_TAG = 0x10, EVP_CTRL_AEAD_SET_TAG = 0x11 }; /* evp.h */

_Static_assert(COUNTER_BYTES == sizeof(uint64_t) && SALT_BYTES == 2 * sizeof(uint64_t),
			   "the counter is one word, and the salt is two");

struct session_key
{
	uint8_t data_key[AES_KEY_BYTES], salt[SALT_BYTES], key[AES_KEY_BYTES];
	bool is_derived;
};

/* What each thread keeps between two blocks. */
struct thread_cache
{
	const struct libcrypto *libcrypto;
	void *context;
	struct session_key keys[CACHED_KEYS]; /* by the first byte of the salt */
};

static pthread_key_t cache_key;
static bool has_cache_key;

static void
free_cache(void *argument)
{
	struct thread_cache *cache = argument;

	cache->libcrypto->EVP_CIPHER_CTX_free(cache->context);
	free(cache);
}

__attribute__((constructor)) static void
create_cache_key(void)
{
	has_cache_key = pthread_key_create(&cache_key, free_cache) == 0;
}

/* This thread's cache; NULL if memory is short. */
static struct thread_cache *
thread_cache(const struct libcrypto *crypto)
{
	struct thread_cache *cache = has_cache_key ? pthread_getspecific(cache_key) : NULL;

	if (cache || !has_cache_key || !(cache = calloc(1, sizeof *cache)))
		return cache;
	cache->libcrypto = crypto;
	if ((cache->context = crypto->EVP_CIPHER_CTX_new()) &&
		crypto->EVP_CipherInit_ex(cache->context, crypto->aes_256_gcm, NULL, NULL, NULL, 0) == 1 &&
		pthread_setspecific(cache_key, cache) == 0)
		return cache;
	free_cache(cache);
	return NULL;
}

/* The session key of a salt: HKDF-SHA256 (RFC 5869), with one block of output. NULL on failure. */
static const uint8_t *
session_key(struct thread_cache *cache, const struct cipher *cipher, const uint8_t *salt)
{
	static const char info[] = "boreal sealing\1"; /* with the number of that block */
	const struct libcrypto *crypto = cipher->libcrypto;
	struct session_key *entry = &cache->keys[salt[0] % CACHED_KEYS];
	uint8_t extracted[AES_KEY_BYTES];

	if (!entry->is_derived || memcmp(entry->salt, salt, SALT_BYTES) ||
		memcmp(entry->data_key, cipher->data_key, AES_KEY_BYTES))
	{
		memcpy(entry->salt, salt, SALT_BYTES);
		memcpy(entry->data_key, cipher->data_key, AES_KEY_BYTES);
		entry->is_derived = crypto->HMAC(crypto->sha256, salt, SALT_BYTES, cipher->data_key,
										 AES_KEY_BYTES, extracted, NULL) &&
							crypto->HMAC(crypto->sha256, extracted, AES_KEY_BYTES, info,
										 sizeof info - 1, entry->key, NULL);
	}
	return entry->is_derived ? entry->key : NULL;
}

/* A context with the key and nonce that the block's head names, and its location. Or NULL. */
static void *
begin_block(const struct cipher *cipher, struct location location, const uint8_t *block,
			bool encrypts)
{
	const struct libcrypto *crypto = cipher->libcrypto;
	struct thread_cache *cache = thread_cache(crypto);
	const uint8_t *key = cache ? session_key(cache, cipher, block) : NULL;
	uint8_t nonce[NONCE_BYTES] = {0};
	int length;

	memcpy(nonce + NONCE_BYTES - COUNTER_BYTES, block + SALT_BYTES, COUNTER_BYTES);
	if (key && crypto->EVP_CipherInit_ex(cache->context, NULL, NULL, key, nonce, encrypts) == 1 &&
		crypto->EVP_CipherUpdate(cache->context, NULL, &length, location.prefix,
								 (int) location.prefix_bytes) == 1 &&
		crypto->EVP_CipherUpdate(cache->context, NULL, &length, location.rest,
								 (int) location.rest_bytes) == 1)
		return cache->context;
	return NULL;
}

bool
encrypt_block(struct cipher *cipher, struct location location, const uint8_t *plaintext,
			  size_t bytes, uint8_t *block)
{
	const struct libcrypto *crypto = cipher->libcrypto;
	const uint64_t counter =
		__builtin_bswap64(__atomic_fetch_add(&cipher->next_nonce, 1, __ATOMIC_RELAXED));
	uint8_t *text = block + CIPHERTEXT_AT;
	void *context;
	int length;

	CHECK_INVARIANT(u64(cipher->salt) || u64(cipher->salt + sizeof(uint64_t)),
					"a cipher has a random salt");
	CHECK_INVARIANT(counter != UINT64_MAX, "the nonce counter never wraps around");
	memcpy(block, cipher->salt, SALT_BYTES);
	memcpy(block + SALT_BYTES, &counter, COUNTER_BYTES);
	return cipher->pid == getpid() && (context = begin_block(cipher, location, block, true)) &&
		   crypto->EVP_CipherUpdate(context, text, &length, plaintext, (int) bytes) == 1 &&
		   crypto->EVP_CipherFinal_ex(context, text + bytes, &length) == 1 &&
		   crypto->EVP_CIPHER_CTX_ctrl(context, EVP_CTRL_AEAD_GET_TAG, TAG_BYTES, text + bytes) ==
			   1;
}

bool
decrypt_block(const struct cipher *cipher, struct location location, uint8_t *block, size_t bytes)
{
	const struct libcrypto *crypto = cipher->libcrypto;
	uint8_t *text = block + CIPHERTEXT_AT;
	void *context;
	int length;

	if (bytes < CIPHER_OVERHEAD || !(context = begin_block(cipher, location, block, false)))
		return false;
	bytes -= CIPHER_OVERHEAD;
	return crypto->EVP_CipherUpdate(context, text, &length, text, (int) bytes) == 1 &&
		   crypto->EVP_CIPHER_CTX_ctrl(context, EVP_CTRL_AEAD_SET_TAG, TAG_BYTES, text + bytes) ==
			   1 &&
		   crypto->EVP_CipherFinal_ex(context, text + bytes, &length) == 1;
}
