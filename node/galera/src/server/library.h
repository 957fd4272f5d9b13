// What the C files share. They are one library, which the server loads as its provider and as a plugin.

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

typedef struct Session Session;
typedef struct { const void *bytes; size_t length; } Buffer;
// The beginning of wsrep_trx_meta_t. `origin` is the node on which the client has sent the statement.
typedef struct { uint32_t uuid[4]; int64_t seqno; uint8_t origin[16]; } Position;
enum { NAME_BYTES = 384, HOST_BYTES = 256 };

// The server's C functions for plugins and storage engines.

unsigned long thd_get_thread_id(Session *);
int thd_sql_command(Session *);
Buffer *thd_query_string(Session *);
bool wsrep_thd_is_local(Session *);
const char *wsrep_thd_transaction_state_str(Session *);

// The C library.

void *malloc(size_t), free(void *);
void *memcpy(void *, const void *, size_t);
int strcmp(const char *, const char *);
size_t strlen(const char *);
int snprintf(char *, size_t, const char *, ...);

#pragma GCC visibility push(hidden)

// Questions to the manager. unreplicated/ddl/mod.rs describes them.
typedef enum { PROPOSE, APPLY, FAILED, CONFIRM, BEGIN, SET, LOCAL, DROPPED, ENCLOSES, HISTORY, FOLLOW } Question;
// The session that a question is about. `has_settings`: the manager has been told about a `SET` of it.
// `is_enclosed`: its statement may run inside of a `SET STATEMENT`.
typedef struct __attribute__((packed)) { uint64_t id; bool has_settings, is_enclosed, names_definers; } Client;

// provider.c

Client client_of(Session *);
Buffer ask(Question, const Position *, const Buffer *parts, size_t count);
bool is_acknowledged(Question, const Position *, const Buffer *parts, size_t count);
void refuse(const char *why), stop_server(const char *why);
void begin_local_change(void), end_local_change(void);

// audit.c

bool has_settings(Session *), is_enclosed(Session *);
void end_transaction(void);

// consumers.c

void place_consumer(Session *);

#pragma GCC visibility pop
