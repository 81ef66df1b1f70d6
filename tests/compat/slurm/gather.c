// Prints the host of each rank. With an argument, the last rank aborts instead.
#include <mpi.h>
#include <stdio.h>

int main(int argc, char **argv) {
    int rank, size, length;
    MPI_Init(&argc, &argv);
    MPI_Comm_rank(MPI_COMM_WORLD, &rank);
    MPI_Comm_size(MPI_COMM_WORLD, &size);
    if (argc > 1 && rank == size - 1) MPI_Abort(MPI_COMM_WORLD, 3);

    char host[MPI_MAX_PROCESSOR_NAME] = "", hosts[size][MPI_MAX_PROCESSOR_NAME];
    MPI_Get_processor_name(host, &length);
    MPI_Allgather(host, sizeof host, MPI_CHAR, hosts, sizeof host, MPI_CHAR, MPI_COMM_WORLD);
    if (rank == 0) {
        printf("hosts:");
        for (int i = 0; i < size; i++) printf(" %s", hosts[i]);
        printf("\n");
    }
    return MPI_Finalize();
}
