/* What the shim takes from the headers of the major version that it is built for. */
#pragma once

extern const struct pg_abi
{
	int backend, autovacuum_worker, background_worker, startup; /* BackendType */
	int normal_processing;										/* ProcessingMode */
	unsigned read_critical_sections; /* those that PostgreSQL enters to read into a buffer */
	unsigned long slot_lock_offset;	 /* of ReplicationSlotAllocationLock, in MainLWLockArray */
	int exclusive;					 /* LWLockMode */
	int wal_removed;				 /* ReplicationSlotInvalidationCause */
	struct
	{
		const char *from, *to;
	} renamed[3]; /* symbols of version 16; ends with NULL */
} pg_abi;
