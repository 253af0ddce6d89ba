/* The variables and functions of PostgreSQL that the shim uses, under their names in version 16. */
#pragma once
#include "common.h"

#include <signal.h>

#include "pg_abi.h"

#define POSTGRES_SYMBOLS(variable, function)                                                       \
	variable(void *const, UsedShmemSegAddr) variable(char *const, BufferBlocks) variable(          \
		const int, NBuffers) variable(volatile uint32_t *const, my_wait_event_info)                \
		variable(const volatile sig_atomic_t,                                                      \
				 ProcDiePending) variable(const volatile sig_atomic_t, QueryCancelPending)         \
			variable(const volatile sig_atomic_t, ProcSignalBarrierPending) variable(              \
				const volatile uint32_t, InterruptHoldoffCount)                                    \
				variable(const volatile uint32_t, QueryCancelHoldoffCount) variable(               \
					const volatile uint32_t, CritSectionCount) variable(const int, MyBackendType)  \
					variable(const int, Mode) variable(const uint64_t, XactLastRecEnd) variable(   \
						const bool, session_auth_is_superuser) variable(const int,                 \
																		postmaster_alive_fds)      \
						variable(const bool, am_walsender) variable(const bool, am_db_walsender)   \
							variable(void *const, MyLogicalRepWorker) variable(                    \
								void *const, MyLatch) function(bool, RecoveryInProgress, (void) )  \
								function(bool, IsInParallelMode, (void) ) function(                \
									bool, IsTransactionOrTransactionBlock, (void) )                \
									function(uint64_t, GetXLogReplayRecPtr, (uint32_t *timeline))  \
										function(uint64_t, GetCurrentReplayRecPtr,                 \
												 (uint32_t *timeline))                             \
											function(uint64_t, GetXLogInsertRecPtr,                \
													 (void) ) function(uint64_t, GetFlushRecPtr,   \
																	   (uint32_t *timeline))       \
												function(void, ProcessInterrupts, (void) )         \
													function(void, HandleStartupProcInterrupts,    \
															 (void) )                              \
														function(int, WaitLatchOrSocket,           \
																 (void *latch, int events, int fd, \
																  long ms, uint32_t event))

/* All NULL in a program that is not PostgreSQL. */
extern struct pg_symbols
{
#define VARIABLE_MEMBER(type, name) type *name;
#define FUNCTION_MEMBER(type, name, arguments) type(*name) arguments;
	POSTGRES_SYMBOLS(VARIABLE_MEMBER, FUNCTION_MEMBER)
} pg;

extern pid_t postmaster_pid;

/* False if this program is not PostgreSQL. */
bool pg_symbols_init(void);
