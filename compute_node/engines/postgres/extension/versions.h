/* What differs between the major versions that the extension is compiled for. */
#pragma once

#if PG_MAJORVERSION_NUM >= 17

#define NO_TEMPORARY_OWNER INVALID_PROC_NUMBER /* for smgropen() */
#define DecodedTuple HeapTupleData
#define heap_tuple_of(decoded) (decoded)
#define log_transactional_message(prefix, message, size)                                           \
	LogLogicalMessage(prefix, message, size, true, false)
#define is_lock_held(tag, mode) LockHeldByMe(tag, mode, false)
#define PRUNES_AND_FREEZES 1 /* in one record */
#define COMBINES_READS 1

#else

#define NO_TEMPORARY_OWNER InvalidBackendId
#define DecodedTuple ReorderBufferTupleBuf
#define heap_tuple_of(decoded) (&(decoded)->tuple)
#define log_transactional_message(prefix, message, size)                                           \
	LogLogicalMessage(prefix, message, size, true)
#define is_lock_held(tag, mode) LockHeldByMe(tag, mode)
#define PRUNES_AND_FREEZES 0
#define COMBINES_READS 0

#endif

#if PG_MAJORVERSION_NUM >= 18
#define RUN_PARAMETERS QueryDesc *query, ScanDirection direction, uint64 count
#define RUN_ARGUMENTS query, direction, count
#else
#define RUN_PARAMETERS QueryDesc *query, ScanDirection direction, uint64 count, bool once
#define RUN_ARGUMENTS query, direction, count, once
#endif

/* Before, SET LOGGED and SET UNLOGGED check a partitioned table, and then leave it as it is. */
#define REFUSES_PARTITIONED_PERSISTENCE (PG_MAJORVERSION_NUM >= 18)

/* The I/O subsystem then pins a buffer once more while it is read. */
#define HAS_ASYNCHRONOUS_IO (PG_MAJORVERSION_NUM >= 18)
