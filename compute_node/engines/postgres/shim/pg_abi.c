/*
 * The only file of the shim that is compiled for each major version. It must use no symbol of
 * PostgreSQL's, because the programs that PostgreSQL starts load the shim too.
 */
#include <postgres.h>

#include <fmgr.h>
#include <miscadmin.h>
#include <replication/slot.h>
#include <storage/lwlock.h>

#include "pg_abi.h"

PG_MODULE_MAGIC; /* for slots.c */

#define MainLWLockArray ((LWLockPadded *) NULL) /* so that a lock's address is its offset */

const struct pg_abi pg_abi = {.backend = B_BACKEND,
							  .autovacuum_worker = B_AUTOVAC_WORKER,
							  .background_worker = B_BG_WORKER,
							  .startup = B_STARTUP,
							  .normal_processing = NormalProcessing,
							  .read_critical_sections =
								  PG_MAJORVERSION_NUM >= 18, /* pgaio_io_perform_synchronously */
							  .slot_lock_offset = (unsigned long) ReplicationSlotAllocationLock,
							  .exclusive = LW_EXCLUSIVE,
							  .wal_removed = RS_INVAL_WAL_REMOVED,
							  .renamed = {
#if PG_MAJORVERSION_NUM >= 17
								  {"session_auth_is_superuser", "current_role_is_superuser"},
#endif
#if PG_MAJORVERSION_NUM >= 18
								  {"HandleStartupProcInterrupts", "ProcessStartupProcInterrupts"},
#endif
								  {NULL, NULL}}};
