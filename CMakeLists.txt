# Boreal's C libraries. pip runs this through scikit-build-core (pyproject.toml), and
# boreal/system/libraries.py finds the results. CI adds CFLAGS=-Werror.
cmake_minimum_required(VERSION 3.20)
set(CMAKE_LINK_DEPENDS_USE_LINKER OFF)  # zig's linker cannot write dependency files
project(boreal LANGUAGES NONE)

if(EDITABLE)
  set(path_entry "${CMAKE_SOURCE_DIR}")
else()
  set(path_entry "import boreal_launcher; boreal_launcher.offer_packages()")
endif()
file(WRITE "${CMAKE_BINARY_DIR}/boreal.pth" "${path_entry}\n")
install(FILES "${CMAKE_BINARY_DIR}/boreal.pth" DESTINATION .)

if(BUILT_LIBRARIES)  # see build_support/backend.py
  install(DIRECTORY "${BUILT_LIBRARIES}/" DESTINATION boreal_libraries USE_SOURCE_PERMISSIONS)
  return()
endif()

enable_language(C)
set(CMAKE_C_STANDARD 11)
set(CMAKE_C_FLAGS_RELEASE -O2)
set(CMAKE_C_VISIBILITY_PRESET hidden)
set(CMAKE_POSITION_INDEPENDENT_CODE ON)
add_compile_options(-Wall -Wextra -fsigned-char)  # on Arm, char is otherwise unsigned
include_directories(boreal/system)  # invariant.h
add_compile_options("-fmacro-prefix-map=${CMAKE_SOURCE_DIR}/=")  # for the file names that it prints

# Builds NAME.so from every C file below the directories that follow NAME.
function(boreal_library name)
  list(TRANSFORM ARGN APPEND "/*.c" OUTPUT_VARIABLE patterns)
  if(patterns)
    file(GLOB_RECURSE sources CONFIGURE_DEPENDS ${patterns})
  endif()
  add_library(${name} MODULE ${sources})
  set_target_properties(${name} PROPERTIES PREFIX "")
  target_include_directories(${name} PRIVATE ${ARGN})
  target_link_libraries(${name} PRIVATE ${CMAKE_DL_LIBS})
  install(TARGETS ${name} DESTINATION boreal_libraries)
endfunction()

# Compiles the C files of a directory once, for all libraries that link to NAME.
function(boreal_objects name directory)
  file(GLOB_RECURSE sources CONFIGURE_DEPENDS ${directory}/*.c)
  add_library(${name} OBJECT ${sources})
  target_include_directories(${name} PUBLIC ${directory})
endfunction()

set(wal_scanner boreal/engines/postgres/native)
boreal_objects(scanner_objects ${wal_scanner})
boreal_objects(channel_objects boreal/rpc/native)
boreal_objects(innodb_objects boreal/engines/mysql/innodb)
boreal_objects(cipher_objects storage_node/native)
foreach(objects innodb_objects cipher_objects)
  target_include_directories(${objects} PRIVATE ${wal_scanner})
endforeach()

boreal_library(boreal_native)
boreal_library(boreal_redo boreal/engines/postgres/redo/native)
boreal_library(boreal_append storage_node/log)
boreal_library(boreal_innodb boreal/engines/mysql/native)
boreal_library(boreal_pages storage_node/index storage_node/pages)
foreach(library boreal_native boreal_redo boreal_append boreal_innodb boreal_pages)
  target_link_libraries(${library} PRIVATE scanner_objects pthread)
endforeach()
target_link_libraries(boreal_innodb PRIVATE innodb_objects)
target_link_libraries(boreal_append PRIVATE cipher_objects)
target_link_libraries(boreal_pages PRIVATE cipher_objects)
boreal_library(boreal_commit compute_node/shipping)
foreach(library boreal_native boreal_append boreal_commit boreal_pages)
  target_link_libraries(${library} PRIVATE channel_objects pthread)
endforeach()
boreal_library(boreal_resolver boreal/resolver)
target_link_libraries(boreal_resolver PRIVATE resolv)  # dn_expand, before glibc 2.34
target_link_options(boreal_resolver PRIVATE LINKER:-soname,libnss_boreal.so.2)
boreal_library(boreal_skip_syncs boreal/local/skip_syncs)
boreal_library(boreal_disk_faults lab/faults/native/disk)
boreal_library(boreal_clock_faults lab/faults/native/clock)
boreal_library(boreal_network_faults lab/faults/native/network)

set(shared_shim compute_node/engines/shim)
set(postgres_shim compute_node/engines/postgres/shim)
file(GLOB shim_sources CONFIGURE_DEPENDS ${postgres_shim}/*.c ${shared_shim}/*.c)
list(FILTER shim_sources EXCLUDE REGEX "/pg_abi.c$")
add_library(boreal_shim OBJECT ${shim_sources})
target_include_directories(boreal_shim PRIVATE ${shared_shim})
boreal_library(boreal_mysql_shim compute_node/engines/mysql/shim ${shared_shim})
target_sources(boreal_mysql_shim PRIVATE ${wal_scanner}/log.c)  # for its CRC-32C
target_include_directories(boreal_mysql_shim PRIVATE ${wal_scanner})
target_link_libraries(boreal_mysql_shim PRIVATE innodb_objects pthread)
foreach(shim boreal_shim boreal_mysql_shim)
  # Some distributions fortify by default, which makes `read` and `open` inline functions.
  target_compile_options(${shim} PRIVATE -U_FORTIFY_SOURCE -D_FORTIFY_SOURCE=0)
endforeach()

# build_support/build_inputs.py defines POSTGRES_MAJORS, and POSTGRES_HEADERS_N for each.
foreach(major ${POSTGRES_MAJORS})
  boreal_library(boreal_module_${major} compute_node/engines/postgres/extension)
  target_compile_definitions(boreal_module_${major} PRIVATE _GNU_SOURCE)  # ppoll, syscall
  # Its files take longer to parse PostgreSQL's headers than to compile, so they are compiled as
  # one. Their static names must differ, or two variables would silently become one.
  set_target_properties(boreal_module_${major} PROPERTIES UNITY_BUILD ON UNITY_BUILD_BATCH_SIZE 0)
  target_compile_options(boreal_module_${major} PRIVATE -Werror=redundant-decls)
  boreal_library(boreal_aws_${major} boreal/engines/postgres/aws_extensions)
  add_library(boreal_shim_${major} MODULE ${postgres_shim}/pg_abi.c)
  set_target_properties(boreal_shim_${major} PROPERTIES PREFIX "")
  target_link_libraries(boreal_shim_${major} PRIVATE boreal_shim ${CMAKE_DL_LIBS})
  install(TARGETS boreal_shim_${major} DESTINATION boreal_libraries)
  foreach(library boreal_module_${major} boreal_aws_${major} boreal_shim_${major})
    target_include_directories(${library} SYSTEM PRIVATE "${POSTGRES_HEADERS_${major}}")
  endforeach()
endforeach()

boreal_library(boreal_mysql_plugin compute_node/engines/mysql/plugin)

include(build_support/extensions.cmake)
install(DIRECTORY "${LOCALE_SOURCES}/" DESTINATION boreal_libraries/i18n)
