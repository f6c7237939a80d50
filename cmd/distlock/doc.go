// Command distlock runs commands under a lock, and shows and removes locks for operators. On real
// servers, it also compares lock backends and shows how locks fail.
//
// "distlock help" lists the commands, and "distlock help <command>" explains one. docs/using/scripts.md
// describes distlock run, and docs/deploying/troubleshooting.md the commands for operators.
package main
