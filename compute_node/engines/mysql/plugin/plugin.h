/* What the files of the plugin share. plugin.c lists them. */
#ifndef BOREAL_MYSQL_PLUGIN_H
#define BOREAL_MYSQL_PLUGIN_H

#include "server.h"

#define ADMIN "boreal_admin"
#define IMPORT_APPLIER "boreal_import"
#define MASTER_ROLE "rds_superuser_role"
#define REPLICATION "boreal_replication"

/* The options aurora_*, which the agent sets (__init__.py). */
typedef struct Options
{
	char *version, *server_id, *status_file, *global_status_file, *login_socket, *agent_uid;
	bool reader;
	int millicores; /* the only one that changes after the start */
} Options;

extern Options options;
extern AuthenticationDescriptor agent_authentication, iam_authentication;

bool register_functions(void);
void unregister_functions(void);
void rewrite_query(Session *, const ParseEvent *);
void throttle(Session *);
bool is_import_applier(Session *);
bool is_client(Session *); /* or an import's applier; not the agent, a reader or its applier */
bool refuse_connection(Session *, const ConnectionEvent *);
bool refuse_statement(Session *, const QueryEvent *);

#endif
