/* What table_description.c offers to the output plugin and to a copy. */
#pragma once

#include "extension.h"

#include "access/htup.h"
#include "lib/stringinfo.h"

/* Called for what a description depends on. Either may be NULL. */
typedef struct DescriptionHooks
{
	bool (*is_new_partition)(Oid partition);
	void (*uses_row_type)(Oid relation);
} DescriptionHooks;

/*
 * The table under which a relation's rows are replicated: itself, or the root of its partition
 * tree. InvalidOid if there is no such relation, or if it is not a user's lasting table.
 */
extern Oid replicated_as(Oid relation);

/* The relations that are replicated as themselves. */
extern List *list_tables(void);

/* Copies of the pg_attribute rows of a relation's columns, in order. */
extern List *list_columns(Oid relation);

/* The column numbers of the primary key. NIL if there is none. */
extern List *list_key(Oid table);

/* Appends a JSON object, in the database's encoding. */
extern void describe_table(StringInfo out, Oid table, const DescriptionHooks *hooks);

/* The text in UTF-8, which may be `text` itself. NULL if it cannot be converted. */
extern const char *as_utf8(const char *text, int size);
