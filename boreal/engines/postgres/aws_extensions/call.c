/* The connection to the AWS API, and aws_lambda.invoke, which needs nothing more. */
#include "call.h"

#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "funcapi.h"
#include "libpq/pqformat.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"
#include "port/pg_bswap.h"
#include "storage/latch.h"
#include "utils/builtins.h"
#include "utils/wait_event.h"

PG_MODULE_MAGIC;

enum {
	FRAME_REQUEST = 'Q',
	FRAME_ERROR = 'E',
	HEADER_BYTES = 5,
	MAX_FRAME_BYTES = 8 << 20 /* a Lambda function's payload has 6 MB at most */
};

Call *current_call;

static _Noreturn void
lose_connection(void)
{
	ereport(ERROR,
			(errcode(ERRCODE_CONNECTION_FAILURE), errmsg("the AWS API of Boreal does not answer"),
			 errdetail("If it had received the request, that may have taken effect."),
			 errhint("Start it with `boreal aws-env --others URL`.")));
}

static void
wait_for_socket(int event)
{
	(void) WaitLatchOrSocket(MyLatch, WL_LATCH_SET | WL_EXIT_ON_PM_DEATH | event,
							 current_call->socket, -1, PG_WAIT_EXTENSION);
	ResetLatch(MyLatch);
	CHECK_FOR_INTERRUPTS();
}

static void
receive_bytes(char *into, size_t size)
{
	while (size > 0)
	{
		ssize_t got = recv(current_call->socket, into, size, 0);

		if (got > 0)
		{
			into += got;
			size -= (size_t) got;
		}
		else if (got < 0 && (errno == EAGAIN || errno == EINTR))
			wait_for_socket(WL_SOCKET_READABLE);
		else
			lose_connection();
	}
}

static void
send_bytes(const char *from, size_t size)
{
	while (size > 0)
	{
		ssize_t sent = send(current_call->socket, from, size, MSG_NOSIGNAL);

		if (sent >= 0)
		{
			from += sent;
			size -= (size_t) sent;
		}
		else if (errno == EAGAIN || errno == EINTR)
			wait_for_socket(WL_SOCKET_WRITEABLE);
		else
		{
			receive_frame(); /* most likely an error, which says why it was closed */
			lose_connection();
		}
	}
}

void
send_frame(char type, const char *body, int size)
{
	const uint32 length = pg_hton32((uint32) size);
	char header[HEADER_BYTES] = {type};

	if (size > MAX_FRAME_BYTES)
		ereport(ERROR, (errcode(ERRCODE_PROGRAM_LIMIT_EXCEEDED),
						errmsg("the request has more than %d bytes", MAX_FRAME_BYTES)));
	memcpy(header + 1, &length, sizeof length);
	send_bytes(header, sizeof header);
	send_bytes(body, (size_t) size);
}

static _Noreturn void
raise_error_frame(void)
{
	const char *state = next_field(), *message = next_field();

	if (!state || strlen(state) != 5 || !message)
		lose_connection();
	ereport(ERROR, (errcode(MAKE_SQLSTATE(state[0], state[1], state[2], state[3], state[4])),
					errmsg("%s", message)));
}

void
receive_frame(void)
{
	StringInfo frame = &current_call->frame;
	char header[HEADER_BYTES];
	uint32 length;

	receive_bytes(header, sizeof header);
	memcpy(&length, header + 1, sizeof length);
	length = pg_ntoh32(length);
	if (length > MAX_FRAME_BYTES)
		lose_connection();
	resetStringInfo(frame);
	enlargeStringInfo(frame, (int) length);
	receive_bytes(frame->data, length);
	frame->len = (int) length;
	frame->data[length] = '\0';
	current_call->type = header[0];
	if (header[0] == FRAME_ERROR)
		raise_error_frame();
}

char *
next_field(void)
{
	const char *field = pq_getmsgrawstring(&current_call->frame);

	return *field ? pstrdup(pg_any_to_server(field, (int) strlen(field), PG_UTF8)) : NULL;
}

char *
text_argument(FunctionCallInfo fcinfo, int number)
{
	return PG_ARGISNULL(number) ? "" : text_to_cstring(PG_GETARG_TEXT_PP(number));
}

static void
send_request(FunctionCallInfo fcinfo, const char *operation, int first_argument)
{
	StringInfoData request;

	initStringInfo(&request);
	appendBinaryStringInfo(&request, operation, (int) strlen(operation) + 1);
	for (int number = first_argument; number < PG_NARGS(); number++)
	{
		const char *given = text_argument(fcinfo, number);
		const char *utf8 = pg_server_to_any(given, (int) strlen(given), PG_UTF8);

		appendBinaryStringInfo(&request, utf8, (int) strlen(utf8) + 1);
	}
	send_frame(FRAME_REQUEST, request.data, request.len);
}

static void
connect_to_agent(void)
{
	struct sockaddr_un agent = {.sun_family = AF_UNIX};
	const char *path = getenv("BOREAL_AWS_SOCKET");

	if (!path || strlen(path) >= sizeof agent.sun_path)
		lose_connection();
	strcpy(agent.sun_path, path);
	current_call->socket = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
	while (connect(current_call->socket, (struct sockaddr *) &agent, sizeof agent) != 0)
	{
		if (errno != EAGAIN)
			lose_connection();
		pg_usleep(10000L); /* its backlog is full */
		CHECK_FOR_INTERRUPTS();
	}
}

Datum
make_call(FunctionCallInfo fcinfo, const char *operation, int first_argument,
		  Datum (*work)(FunctionCallInfo, void *), void *argument)
{
	Call *call = palloc(sizeof *call);
	volatile Datum result = 0;

	*call = (Call){.socket = -1, .outer = current_call};
	initStringInfo(&call->frame);
	current_call = call;
	PG_TRY();
	{
		connect_to_agent();
		send_request(fcinfo, operation, first_argument);
		result = work(fcinfo, argument);
	}
	PG_FINALLY();
	{
		if (current_call->socket >= 0)
			close(current_call->socket);
		current_call = current_call->outer;
	}
	PG_END_TRY();
	return result;
}

Datum
result_row(FunctionCallInfo fcinfo, char **values)
{
	TupleDesc columns;

	if (get_call_result_type(fcinfo, NULL, &columns) != TYPEFUNC_COMPOSITE)
		elog(ERROR, "return type must be a row type");
	return HeapTupleGetDatum(BuildTupleFromCStrings(TupleDescGetAttInMetadata(columns), values));
}

static Datum
await_invocation(FunctionCallInfo fcinfo, void *unused)
{
	char *values[4];

	(void) unused;
	receive_frame();
	for (size_t at = 0; at < lengthof(values); at++)
		values[at] = next_field();
	return result_row(fcinfo, values);
}

PG_FUNCTION_INFO_V1(invoke_lambda);

Datum
invoke_lambda(PG_FUNCTION_ARGS)
{
	return make_call(fcinfo, "invoke", 0, await_invocation, NULL);
}
