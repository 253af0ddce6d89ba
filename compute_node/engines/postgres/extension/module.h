/* The parts of our module; compute_node/engines/postgres/extension/__init__.py tells what each is for. */
#ifndef BOREAL_MODULE_H
#define BOREAL_MODULE_H

#include "postgres.h"

#include "nodes/parsenodes.h"

#define IAM_USERS "rds_iam"
#define REPLICATORS "rds_replication"

typedef struct Identity {
	Oid			user;
	int			context;
} Identity;

/* rds_replication and its members, direct or not, at one moment. */
typedef struct Replicators {
	Oid			group;
	List	   *roles;
	int			grants;
} Replicators;

/* The user whose command is being run, for event triggers; by commands.c. */
extern Oid	commander;

extern void ask_for_tokens(void);
extern void define_rds_settings(void);
extern void foresee_index_scans(void);
extern void guard_event_triggers(void);
extern void guard_replication(void);
extern void hold_subscriptions(void);
extern void tell_hot_pages(void);
extern void widen_commands(void);

/* Act as the bootstrap superuser, and as the former user again. */
extern Identity become_superuser(void);
extern void become(Identity former);

/* After a command of such a kind, give or take REPLICATION by what changed since `before`. */
extern bool changes_membership(NodeTag kind);
extern Replicators list_replicators(void);
extern void follow_membership(Replicators before);

/* Carry out the command, if it is the one for that. */
extern bool read_hot_pages(VariableSetStmt *set);

/* End the sessions that do so in a database which is about to be dropped. */
extern void leave_database(const char *name);

#endif
