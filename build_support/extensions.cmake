# The third-party extensions of PostgreSQL. build_inputs.py defines SOURCE_NAME_N as the source of
# extension NAME for major version N.
# boreal/engines/postgres/packaged_extensions.py finds the results in boreal_libraries:
#
#   LIBRARY_N.so                  a library
#   extensions/N/LIBRARY/         its control file and scripts, if it has any
#   extensions/licenses/NAME/     the project's licence
#   extensions/pg_repack          the client, which must have the extension's version

set(extensions boreal_libraries/extensions)
set(generated "${CMAKE_BINARY_DIR}/extensions")
# Their warnings are not ours to fix. Optimizing would slow every installation, for code that is on
# no hot path. Without it, zig would add a sanitizer. The last two are PostgreSQL's own options.
set(postgres_options -w -g0 -O0 -fno-sanitize=undefined -fno-strict-aliasing -fwrapv)
# At run time, the libpq of the server's installation is loaded in its place.
set(libpq "${POSTGRES_CLIENT}/lib/libpq.so")

# Builds LIBRARY for `major` from the files in `source` that match C. It installs the control file
# and scripts that match DATA.
function(postgres_extension library)
  cmake_parse_arguments(PARSE_ARGV 1 given "" "" "C;DATA")
  foreach(kind C DATA)
    list(TRANSFORM given_${kind} PREPEND "${source}/" REGEX "^[^/]")
    if(given_${kind})
      file(GLOB given_${kind} ${given_${kind}})
    endif()
  endforeach()
  set(target ${library}_${major})
  add_library(${target} MODULE ${given_C})
  set_target_properties(${target} PROPERTIES PREFIX "" C_VISIBILITY_PRESET default)
  target_compile_options(${target} PRIVATE ${postgres_options})
  target_compile_definitions(${target} PRIVATE _GNU_SOURCE)
  target_include_directories(${target} PRIVATE "${source}" "${source}/include"
    "${POSTGRES_HEADERS_${major}}" "${POSTGRES_CLIENT}/include")
  target_link_libraries(${target} PRIVATE m)
  # Their functions have common names, and PostgreSQL loads every library into one namespace.
  target_link_options(${target} PRIVATE LINKER:-Bsymbolic)
  install(TARGETS ${target} DESTINATION boreal_libraries)
  install(FILES ${given_DATA} DESTINATION ${extensions}/${major}/${library})
endfunction()

# Replaces text in `copy`, a file that is compiled in place of its original in `source`. The build
# fails if a release no longer has the text.
function(replace_text copy old new)
  file(READ "${copy}" text)
  string(FIND "${text}" "${old}" at)
  if(at EQUAL -1)
    message(FATAL_ERROR "${copy} does not contain: ${old}")
  endif()
  string(REPLACE "${old}" "${new}" text "${text}")
  file(WRITE "${copy}" "${text}")
endfunction()

function(build_hypopg)
  postgres_extension(hypopg C *.c import/*.c DATA *.control *.sql)
endfunction()

function(build_pg_cron)
  configure_file("${source}/pg_cron.sql" "${made}/pg_cron--1.0.sql" COPYONLY)
  postgres_extension(pg_cron C src/*.c DATA *.control pg_cron--*.sql "${made}/*.sql")
  target_link_libraries(pg_cron_${major} PRIVATE "${libpq}")
  set_target_properties(pg_cron_${major} PROPERTIES
    BUILD_WITH_INSTALL_RPATH ON INSTALL_RPATH "$ORIGIN:$ORIGIN/..")
endfunction()

function(build_pg_hint_plan)
  # Three faults of 1.7.0 and 1.8.0. Debian has no later release for 17.
  set(copy "${made}/pg_hint_plan.c")
  configure_file("${source}/pg_hint_plan.c" "${copy}" COPYONLY)
  # The server crashes on a hypothetical index, which has no name. No hint can choose one.
  replace_text("${copy}" "use_index = false;" "use_index = false; if (info->hypothetical) \
{ unused_indexes = lappend_oid(unused_indexes, info->indexoid); continue; }")
  if(major GREATER_EQUAL 18)  # the same for the hint DisableIndex
    replace_text("${copy}" "foreach(l, match_hint->indexnames)"
      "if (info->hypothetical) continue; foreach(l, match_hint->indexnames)")
  endif()
  # It can crash at the next query after a debug message that was raised as an error.
  replace_text("${copy}" "ereport(pg_hint_plan_debug_message_level,"
    "ereport(Min(pg_hint_plan_debug_message_level, WARNING),")
  # The search for hints never ends, and cannot be cancelled, if it takes a query for incomplete.
  replace_text("${copy}" "sr == QUERY_SCAN_EOL" "sr == QUERY_SCAN_EOL || sr == QUERY_SCAN_INCOMPLETE")
  execute_process(COMMAND "${CMAKE_COMMAND}" -E env "M4=${LEXER_TOOLS}/m4" "${LEXER_TOOLS}/flex"
    "--outfile=${made}/query_scan.c" "${source}/query_scan.l" COMMAND_ERROR_IS_FATAL ANY)
  postgres_extension(pg_hint_plan C "${copy}" "${made}/query_scan.c" DATA *.control *.sql)
  if(major EQUAL 16)
    set_source_files_properties("${copy}" PROPERTIES
      COMPILE_OPTIONS "-include;${CMAKE_SOURCE_DIR}/build_support/planner_of_17.h")
  endif()
endfunction()

function(build_pg_partman)
  set(script "")
  foreach(part types tables functions procedures)
    file(GLOB files "${source}/sql/${part}/*.sql")
    foreach(file ${files})
      file(READ "${file}" text)
      string(APPEND script "${text}")
    endforeach()
  endforeach()
  file(WRITE "${made}/pg_partman--${version}.sql" "${script}")
  # The worker's default role stays that of Aurora's 5.4, which is no superuser here.
  set(copy "${made}/pg_partman_bgw.c")
  configure_file("${source}/src/pg_partman_bgw.c" "${copy}" COPYONLY)
  replace_text("${copy}" [["partman_maintainer"]] [["postgres"]])
  # The updates from 4.6 and earlier are 6 MB.
  postgres_extension(pg_partman_bgw C "${copy}"
    DATA *.control "${made}/*.sql" updates/pg_partman--4.[78].* updates/pg_partman--5.*)
endfunction()

function(build_pg_repack)
  foreach(pair "control.in;.control" "sql.in;--${version}.sql")
    list(POP_FRONT pair template ending)
    file(READ "${source}/lib/pg_repack.${template}" text)
    string(REPLACE REPACK_VERSION ${version} text "${text}")
    string(REPLACE relhasoids false text "${text}")  # a column that PostgreSQL 12 removed
    file(WRITE "${made}/pg_repack${ending}" "${text}")
  endforeach()
  postgres_extension(pg_repack C lib/*.c lib/pgut/pgut-spi.c DATA "${made}/*.control" "${made}/*.sql")
  target_compile_definitions(pg_repack_${major} PRIVATE REPACK_VERSION=${version})
  if(major EQUAL 16)  # one client serves all
    # The client also accepts an extension that was created as 1.5.2, whose script is that of 1.5.3.
    set(copy "${made}/pg_repack.c")
    configure_file("${source}/bin/pg_repack.c" "${copy}" COPYONLY)
    replace_text("${copy}" "repack.version_sql()"
      "pg_catalog.replace(repack.version_sql(), '1.5.2', '1.5.3')")
    add_executable(pg_repack "${copy}" "${source}/bin/pgut/pgut.c" "${source}/bin/pgut/pgut-fe.c")
    target_compile_options(pg_repack PRIVATE ${postgres_options})
    target_compile_definitions(pg_repack PRIVATE _GNU_SOURCE REPACK_VERSION=${version})
    target_include_directories(pg_repack PRIVATE "${source}/bin" "${POSTGRES_CLIENT}/include"
      "${POSTGRES_CLIENT}/include/postgresql/internal" "${POSTGRES_HEADERS_16}")
    target_link_libraries(pg_repack PRIVATE "${POSTGRES_CLIENT}/lib/libpgcommon_shlib.a"
      "${POSTGRES_CLIENT}/lib/libpgport_shlib.a" "${libpq}" m)
    set_target_properties(pg_repack PROPERTIES SKIP_BUILD_RPATH ON)
    install(TARGETS pg_repack DESTINATION ${extensions})
  endif()
endfunction()

function(build_pgaudit)
  postgres_extension(pgaudit C *.c DATA *.control *.sql)
endfunction()

function(build_wal2json)
  postgres_extension(wal2json C *.c)
endfunction()

foreach(major ${POSTGRES_MAJORS})
  foreach(name hypopg pg_cron pg_hint_plan pg_partman pg_repack pgaudit wal2json)
    set(source "${SOURCE_${name}_${major}}")
    string(REGEX REPLACE ".*-" "" version "${source}")
    set(made "${generated}/${name}_${major}")
    file(MAKE_DIRECTORY "${made}")
    cmake_language(CALL build_${name})
    file(GLOB licenses "${source}/LICENSE*" "${source}/COPYRIGHT*")
    install(FILES ${licenses} DESTINATION ${extensions}/licenses/${name}-${version})
  endforeach()
endforeach()
