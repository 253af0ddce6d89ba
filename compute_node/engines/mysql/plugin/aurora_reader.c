/* The errors that clients get from Aurora's readers. */
#include "plugin.h"

#include <pthread.h>
#include <string.h>

#include "tokens.h"

static ErrorHandler *server_error_handler;

static bool
is_client_thread(void)
{
	Session *session = current_session();

	return session && is_client(session);
}

/* MySQL names --super-read-only to the master user. Libraries detect a failover by the text. */
static void
handle_error(unsigned code, const char *message, int flags)
{
	/* The server's load of the hook does not acquire, so on Arm the handler could still be NULL. */
	__atomic_thread_fence(__ATOMIC_ACQUIRE);
	if (code == ER_OPTION_PREVENTS_STATEMENT && strstr(message, "--super-read-only") &&
		is_client_thread())
		message = "The MySQL server is running with the --read-only option so it cannot execute "
				  "this statement";
	server_error_handler(code, message, flags);
}

static void
wrap_error_handler(void)
{
	server_error_handler = error_handler_hook;
	__atomic_store_n(&error_handler_hook, handle_error, __ATOMIC_RELEASE);
}

/* At a connection, because the server sets its handler after it has initialized the plugins. */
void
reword_read_only_errors(void)
{
	static pthread_once_t once = PTHREAD_ONCE_INIT;

	if (options.reader)
		pthread_once(&once, wrap_error_handler);
}

/* SUBSTITUTE_ENGINE stands for another engine that the client has named. */
static bool
names_innodb(Lexer lexer)
{
	for (Token token; (token = next_token(&lexer)).kind;)
	{
		if (lexer.depth > 0)
			continue;
		if (is_keyword(token, "select"))
			break;
		if (!is_keyword(token, "engine"))
			continue;

		Lexer ahead = lexer;

		accept_symbol(&ahead, '=');
		token = next_token(&ahead);
		if (has_value(token, "innodb"))
			return memcmp(token.start, SUBSTITUTE_ENGINE, strlen(SUBSTITUTE_ENGINE)) != 0;
	}
	return false;
}

/* Aurora's reader has InnoDB disabled, and substitutes MyISAM if the SQL mode allows that. */
bool
refuse_innodb_temporary_table(Session *session, const QueryEvent *event)
{
	if (!options.reader || !is_command(event->command, "create_table"))
		return false;

	Lexer lexer = open_lexer(session, event->query);

	return (lexer.sql_mode & MODE_NO_ENGINE_SUBSTITUTION) && accept_keyword(&lexer, "create") &&
		   accept_keyword(&lexer, "temporary") && names_innodb(lexer) &&
		   refuse_like_aurora(session, "reader_innodb_temporary_table", NULL);
}
