/* Appends to and reads from a WAL file of an encrypted volume. encrypted_file.c has the format. */
#ifndef BOREAL_ENCRYPTED_FILE_H
#define BOREAL_ENCRYPTED_FILE_H

#include "append_fast_path.h"
#include "cipher.h"

/* The file's last durable tail. Must match _NativeTail (encrypted_file.py). */
struct encrypted_tail
{
	struct cipher *cipher;
	uint64_t sequence;
	uint64_t has_failed;	  /* the file may hold a newer tail, of an append that failed */
	uint8_t tag[TAG_BYTES];	  /* of the last full page */
	uint8_t rest[PAGE_BYTES]; /* the partial page */
};

/* Durably append bytes that fit the file. After a failure, its end is where it was. */
bool append_encrypted(struct append_state *append, const uint8_t *data, size_t bytes);

#endif
